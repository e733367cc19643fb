import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { expect, test } from 'vitest';
import { createRangeCopier, openNamelessFile } from '../src/linux/index.ts';

const CLUSTER = 65_536;
const COUNT = 256;

/** Returns the number of bytes that this process has read. */
const countRead = (): number => Number(/rchar: (\d+)/.exec(readFileSync('/proc/self/io', 'utf8'))?.[1]);

test('copies a run of one cluster without reading every repetition', async () => {
  const cluster = randomBytes(CLUSTER);
  await using source = await openNamelessFile(tmpdir());
  await using target = await openNamelessFile(tmpdir());
  await source.writeFile(cluster);
  const copies = Array.from({ length: COUNT }, (_, i) => ({
    fd: source.fd,
    position: 0,
    length: CLUSTER,
    to: i * CLUSTER,
  }));
  const before = countRead();
  await createRangeCopier({ mayClone: false }).copy(target.fd, copies);
  expect(countRead() - before).toBeLessThan((COUNT * CLUSTER) / 2);
  expect((await target.readFile()).equals(Buffer.alloc(COUNT * CLUSTER, cluster))).toBe(true);
});

test('writes zeros for an unreadable range only if asked to', async () => {
  const cluster = randomBytes(CLUSTER);
  await using source = await openNamelessFile(tmpdir());
  await using target = await openNamelessFile(tmpdir());
  await source.writeFile(cluster);
  const copies = [100, 0].map((position, i) => ({ fd: source.fd, position, length: CLUSTER, to: i * CLUSTER }));
  await expect(createRangeCopier().copy(target.fd, copies)).rejects.toMatchObject({ code: 'ENODATA' });
  await createRangeCopier({ skipsBadBlocks: true }).copy(target.fd, copies);
  expect((await target.readFile()).equals(Buffer.concat([Buffer.alloc(CLUSTER), cluster]))).toBe(true);
});
