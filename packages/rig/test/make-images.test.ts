import { createHash } from 'node:crypto';
import { mkdtemp, readFile, rm, stat } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { constants, zstdCompressSync } from 'node:zlib';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { makeImages } from '../src/images/images.ts';

const MIB = 2 ** 20;
const CLUSTER = Buffer.alloc(64 * 1024);

let root = '';
beforeAll(async () => {
  root = await mkdtemp(join(tmpdir(), 'quarry-images-'));
});
afterAll(() => rm(root, { recursive: true }));

/** Returns the digests of a file's non-zero clusters. */
async function clustersOf(path: string): Promise<Set<string>> {
  const bytes = await readFile(path);
  const clusters = Array.from({ length: bytes.length / CLUSTER.length }, (_, i) =>
    bytes.subarray(i * CLUSTER.length, (i + 1) * CLUSTER.length),
  );
  return new Set(
    clusters
      .filter((cluster) => !cluster.equals(CLUSTER))
      .map((cluster) => createHash('sha256').update(cluster).digest('hex')),
  );
}

test.for(['qcow2', 'raw'] as const)(
  'generates %s snapshots that share most, but not all, of their data with the base image',
  async (format) => {
    const images = await makeImages({ dir: join(root, format), seed: 3, baseBytes: 16 * MIB, snapshots: 3, format });
    expect(images.map(({ name }) => name)).toEqual(
      ['base', 'vm-01', 'vm-02', 'vm-03'].map((name) => `${name}.${format}`),
    );
    const [base, ...snapshots] = await Promise.all(images.map(({ path }) => clustersOf(path)));
    for (const snapshot of snapshots) {
      const own = [...snapshot].filter((cluster) => !base?.has(cluster));
      expect(own.length).toBeGreaterThan(0);
      expect(own.length).toBeLessThan(snapshot.size / 10);
      const others = snapshots.filter((other) => other !== snapshot);
      expect(own.filter((cluster) => others.some((other) => other.has(cluster))).length).toBeLessThanOrEqual(1);
    }
  },
);

test('generates identical images for the same seed and different images for another seed', async () => {
  const make = async (name: string, seed: number): Promise<Buffer> => {
    const [image] = await makeImages({ dir: join(root, name), seed, baseBytes: MIB, snapshots: 0 });
    return await readFile(image?.path ?? '');
  };
  const first = await make('first', 1);
  expect((await make('again', 1)).equals(first)).toBe(true);
  expect((await make('other', 2)).equals(first)).toBe(false);
});

test("generates sparse raw images that zstd compresses about as well as a Linux guest's data", async () => {
  const [image] = await makeImages({
    dir: join(root, 'holes'),
    seed: 1,
    baseBytes: 8 * MIB,
    snapshots: 0,
    format: 'raw',
  });
  const { size, blocks } = await stat(image?.path ?? '');
  expect(size).toBe(16 * MIB);
  expect(blocks * 512).toBeLessThan(9 * MIB);
  const data = (await readFile(image?.path ?? '')).subarray(0, MIB / 2);
  const params = { [constants.ZSTD_c_compressionLevel]: 1 };
  const ratio = data.length / zstdCompressSync(data, { params }).length;
  expect(ratio).toBeGreaterThan(2.3);
  expect(ratio).toBeLessThan(3);
});
