import { mkdir, mkdtemp, open, readdir, rename, rm, truncate, utimes, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { digestOf } from '@quarry/content';
import { createCompute } from '@quarry/image';
import { silentLogger } from '@quarry/runtime';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { noise } from '../../../../image/test/support/any-image.ts';
import { createBaseDigests } from '../../../src/features/unshelve/base-digests.ts';
import type { BaseDigests } from '../../../src/features/unshelve/base-digests.ts';

const CLUSTER = 65536;
const MIB = 2 ** 20;
const { signal } = new AbortController();
const name = 'a'.repeat(40);

let directory = '';
let lists = '';
let base = '';
let path = '';
beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'quarry-digests-'));
  [lists, base] = [join(directory, 'lists'), join(directory, '_base')];
  await mkdir(base);
  path = join(base, name);
});
afterEach(() => rm(directory, { recursive: true }));

/** As after a start of the daemon. */
const started = (): BaseDigests =>
  createBaseDigests({ compute: createCompute({ maxThreads: 0 }), logger: silentLogger }, { directory: lists });
const hex = (digests: Uint8Array): string => Buffer.from(digests).toString('hex');

function digestsOf(image: Uint8Array): string {
  const clusters = Array.from({ length: Math.ceil(image.length / CLUSTER) }, (_, i) => {
    const cluster = Buffer.alloc(CLUSTER);
    cluster.set(image.subarray(i * CLUSTER, (i + 1) * CLUSTER));
    return cluster.equals(Buffer.alloc(CLUSTER)) ? new Uint8Array(32) : digestOf(cluster);
  });
  return hex(Buffer.concat(clusters));
}

test('an image has a digest for each 64 KiB, also around holes and at its end', async () => {
  const image = Buffer.alloc(150 * MIB + 1000);
  await using file = await open(path, 'w');
  for (const [offset, length] of [
    [0, 3 * MIB],
    [80 * MIB + 8192, 4096],
    [81 * MIB, 5 * CLUSTER],
    [image.length - 200_000, 200_000],
  ] as const) {
    const data = noise(length, offset);
    data.copy(image, offset);
    await file.write(data, 0, length, offset);
  }
  expect(hex(await started().find(path, { signal }))).toBe(digestsOf(image));
});

test('an image is read once, although Nova sets its time whenever it is used', async () => {
  const image = noise(4 * MIB, 1);
  await writeFile(path, image);
  await started().find(path, { signal });
  await using file = await open(path, 'r+');
  await file.write(Buffer.alloc(CLUSTER), 0, CLUSTER, CLUSTER); // would be seen if the image was read again
  await utimes(path, 1, 1);
  expect(hex(await started().find(path, { signal }))).toBe(digestsOf(image));
});

test('another image under the same name is read', async () => {
  await writeFile(path, noise(MIB, 1));
  await started().find(path, { signal });
  await writeFile(`${path}.part`, noise(MIB, 2));
  await rename(`${path}.part`, path);
  expect(hex(await started().find(path, { signal }))).toBe(digestsOf(noise(MIB, 2)));
});

test('another image in the same file is read when its list has proved wrong', async () => {
  await writeFile(path, noise(MIB, 1));
  await started().find(path, { signal });
  await writeFile(path, noise(MIB, 2));
  await started().forget(path);
  expect(hex(await started().find(path, { signal }))).toBe(digestsOf(noise(MIB, 2)));
});

test('a list that a crash cut off is made again', async () => {
  await writeFile(path, noise(MIB, 1));
  await started().find(path, { signal });
  const [list = ''] = await readdir(lists);
  await truncate(join(lists, list), 320);
  expect(hex(await started().find(path, { signal }))).toBe(digestsOf(noise(MIB, 1)));
});

test('the list of a huge sparse file is small', async () => {
  await writeFile(path, noise(MIB, 1));
  await truncate(path, 2 ** 41);
  const digests = await started().find(path, { signal });
  expect(digests.length).toBe(32 * MIB);
  expect(hex(digests.subarray(0, 16 * 32))).toBe(digestsOf(noise(MIB, 1)));
});

test('lists go with their images', async () => {
  const other = join(base, 'b'.repeat(40));
  for (const each of [path, other]) await writeFile(each, noise(MIB, 1));
  await started().find(path, { signal });
  await rm(path);
  await started().find(other, { signal });
  expect(await readdir(lists)).toHaveLength(1);
});
