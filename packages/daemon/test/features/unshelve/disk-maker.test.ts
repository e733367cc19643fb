// Makes disks of random guests, and holds them against the disks that Nova makes with qemu-img.
import { execFileSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createCompute } from '@quarry/image';
import { createSeededRandom, silentLogger, systemClock } from '@quarry/runtime';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { describeWith } from '../../../../../test/setup/describe-with.ts';
import { noise } from '../../../../image/test/support/any-image.ts';
import { createFetchNode } from '../../../../image/test/support/fetch-node.ts';
import type { FetchNode } from '../../../../image/test/support/fetch-node.ts';
import { collect } from '../../../../image/test/support/streams.ts';
import { createTestNode, ingestBytes } from '../../../../image/test/support/test-node.ts';
import { createBaseDigests } from '../../../src/features/unshelve/base-digests.ts';
import { makeDisk } from '../../../src/features/unshelve/preparer.ts';
import type { MadeDisk } from '../../../src/features/unshelve/preparer.ts';

const CLUSTER = 65536;
const MIB = 2 ** 20;
const { signal } = new AbortController();
const compute = createCompute({ maxThreads: 0 });

/** The original image: data and zeros, cluster by cluster. */
function originalOf(bytes: number, seed: number): Buffer {
  const random = createSeededRandom(seed);
  const image = noise(bytes, seed);
  for (let at = 0; at < bytes; at += CLUSTER) if (random.next() < 0.3) image.fill(0, at, Math.min(bytes, at + CLUSTER));
  return image;
}

/** The same disk after the guest has written, discarded and left alone some clusters. */
function usedDisk(original: Buffer, bytes: number, seed: number): Buffer {
  const random = createSeededRandom(seed + 1000);
  const disk = Buffer.concat([original, Buffer.alloc(bytes - original.length)]);
  for (let at = 0; at < bytes; at += CLUSTER) {
    const kind = random.next();
    const end = Math.min(bytes, at + CLUSTER);
    if (kind < 0.1) noise(end - at, seed + at).copy(disk, at);
    else if (kind < 0.2) disk.fill(0, at, end);
    else if (kind < 0.3) disk[end - 1] = 1;
  }
  return disk;
}

describeWith(['qemu-utils'], 'a prepared disk', () => {
  let cwd = '';
  const qemuImg = (...args: string[]): string => execFileSync('qemu-img', args, { cwd, encoding: 'utf8' });
  const pathOf = (name: string): string => join(cwd, name);

  beforeAll(() => {
    cwd = mkdtempSync(join(tmpdir(), 'quarry-disk-'));
  });
  afterAll(() => rmSync(cwd, { recursive: true }));

  /** Shelves the disk on one host, and makes it on another one that has only the original image. */
  async function unshelve(
    original: Buffer,
    disk: Buffer,
    ...convertOptions: string[]
  ): Promise<{ readonly made: MadeDisk; readonly node: FetchNode }> {
    writeFileSync(pathOf('original.raw'), original);
    writeFileSync(pathOf('used.raw'), disk);
    qemuImg('convert', '-f', 'raw', '-O', 'qcow2', ...convertOptions, 'used.raw', 'snapshot.qcow2');
    const shelving = createTestNode();
    const { record } = await ingestBytes(shelving, readFileSync(pathOf('snapshot.qcow2')));
    const node = createFetchNode(shelving, [shelving]);
    const digestDeps = { compute, clock: systemClock, logger: silentLogger };
    const baseDigests = createBaseDigests(digestDeps, { directory: pathOf('digests') });
    const request = { record, basePath: pathOf('original.raw') };
    return { made: await makeDisk({ ...node, baseDigests }, request, { signal }), node };
  }

  test.for([
    ['of a small guest', 3 * MIB, 3 * MIB, 1],
    ['of a guest with 200 clusters', 200 * CLUSTER, 200 * CLUSTER, 2],
    ['on an image that ends within a cluster', 3 * MIB + 1536, 5 * MIB, 3],
    ['that ends within a cluster', 3 * MIB + 1536, 3 * MIB + 1536, 4],
    ['that is larger than the image', 2 * MIB, 9 * MIB, 5],
  ] as const)('%s is the disk that Nova makes, and no larger', async ([, originalBytes, diskBytes, seed]) => {
    const original = originalOf(originalBytes, seed);
    const disk = usedDisk(original, diskBytes, seed);
    const { made, node } = await unshelve(original, disk);
    const bytes = await collect(made.bytes);
    writeFileSync(pathOf('disk'), bytes);
    expect(bytes.length).toBe(made.fileBytes);
    expect(qemuImg('compare', 'disk', 'snapshot.qcow2')).toContain('Images are identical.');
    expect(qemuImg('check', 'disk')).toContain('No errors were found on the image.');

    qemuImg('convert', '-O', 'raw', 'snapshot.qcow2', 'snapshot.raw');
    qemuImg('create', '-q', '-f', 'qcow2', '-b', 'snapshot.raw', '-F', 'raw', 'of-nova');
    qemuImg('rebase', '-b', 'original.raw', '-F', 'raw', 'of-nova');
    expect(made.fileBytes).toBeLessThanOrEqual(statSync(pathOf('of-nova')).size);

    // Beside what differs, only header and tables of the snapshot came here.
    expect(node.store.usage().presentBytes).toBeLessThanOrEqual(made.changedBytes + 3 * CLUSTER);
    const { local, peer } = made.bytesBySource();
    expect(peer).toBe(node.store.usage().presentBytes);
    expect(local + peer).toBe(statSync(pathOf('snapshot.qcow2')).size);
  });

  test('of an unused guest has no data', async () => {
    const original = originalOf(3 * MIB, 6);
    const { made } = await unshelve(original, original);
    expect(made.changedBytes).toBe(0);
    expect(await collect(made.bytes)).toHaveLength(made.fileBytes);
  });

  test('is not made of a compressed snapshot', async () => {
    const original = originalOf(3 * MIB, 7);
    await expect(unshelve(original, original, '-c')).rejects.toMatchObject({ code: 'QCOW2_UNSUPPORTED' });
  });
});
