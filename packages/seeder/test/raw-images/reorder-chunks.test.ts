// test/integration/raw-image-oracle.test.ts compares raw images built from qcow2 tables against qemu-img's output.
import { dedupScope, imageRef, publicScope } from '@quarry/content';
import type { Manifest } from '@quarry/content';
import { readGuestRuns } from '@quarry/qcow2';
import { createSeededRandom } from '@quarry/runtime';
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from 'vitest';
import { ingestPrivate } from '../../../image/test/support/private-images.ts';
import { readImage } from '../../../image/test/support/read-image.ts';
import { createTestNode } from '../../../image/test/support/test-node.ts';
import { reorderChunks } from '../../src/raw-images/reorder-chunks.ts';
import { createSeederWithRawImages } from './seeder-with-raw-images.ts';
import type { SeederWithRawImages } from './seeder-with-raw-images.ts';
import { writeQcow2 } from './write-qcow2.ts';

const CHUNK = 65_536;
const PUBLISHED = 'raw image published';
const chunk = (seed: number): Buffer => Buffer.from(createSeededRandom(seed).bytes(CHUNK));
const clustersAt = (...numbers: number[]) => new Map(numbers.map((number) => [number, chunk(number)]));

let seeder: SeederWithRawImages;
beforeEach(() => {
  vi.stubEnv('PATH', '');
  seeder = createSeederWithRawImages('/nonexistent/converting');
});
afterEach(async () => {
  vi.unstubAllEnvs();
  await seeder.close();
});

test("builds a snapshot's raw image from its qcow2 header, tables and first chunk, without caching new data", async () => {
  await seeder.seed('baseImage', writeQcow2({ virtualBytes: 20 * CHUNK, clusters: clustersAt(0, 1, 2, 3) }));
  expect(await seeder.outcome('baseImage')).toBe(PUBLISHED);
  const reads = vi.spyOn(seeder.cache, 'readChunks');
  const file = writeQcow2({ virtualBytes: 20 * CHUNK, clusters: clustersAt(9, 0, 2, 7, 8, 19), zeroed: [8] });
  const { manifest } = await seeder.seed('vm-shelved', file, { format: 'qcow2', dedupScope: dedupScope('project:a') });
  const { cachedBytes } = seeder.cache.usage();
  expect(await seeder.outcome('vm-shelved')).toBe(PUBLISHED);
  const readChunks = new Set(reads.mock.calls.map(([pack, first, count]) => `${pack} ${first} ${count}`));
  expect([...readChunks].map((read) => read.at(-1))).toEqual(['1', '1', '1', '1']);
  expect(seeder.cache.usage().cachedBytes).toBe(cachedBytes);
  const rawImage = (await seeder.rawImageOf('vm-shelved')) as Manifest;
  expect(rawImage.secrets).toEqual(manifest.secrets);
  const disk = Buffer.alloc(20 * CHUNK);
  for (const number of [0, 2, 7, 9, 19]) disk.set(chunk(number), number * CHUNK);
  expect((await readImage(seeder, rawImage)).equals(disk)).toBe(true);
});

test('marks the packs that a snapshot borrows as borrowed in its raw image too', async () => {
  const host = createTestNode();
  const base = await ingestPrivate(host, 'golden', writeQcow2({ virtualBytes: 4 * CHUNK, clusters: clustersAt(0, 1) }));
  const file = writeQcow2({ virtualBytes: 4 * CHUNK, clusters: clustersAt(3, 1, 0) });
  const { key, manifest } = await ingestPrivate(host, 'vm-shelved', file, { base });
  const read = async (offset: number, length: number): Promise<Buffer> => file.subarray(offset, offset + length);
  const rawImage = (await reorderChunks(key.secret, manifest, read)).manifest;
  expect(rawImage.privateBase).toEqual({ key: base.key, packs: new Set(base.manifest.packs) });
});

test.each([publicScope, dedupScope('project:a')])(
  'generates an identical final partial chunk on all seeders in dedup scope %s',
  async (owner) => {
    const other = createSeederWithRawImages('/nonexistent/converting');
    onTestFinished(() => other.close());
    const file = writeQcow2({ virtualBytes: CHUNK + 512, clusters: clustersAt(1) });
    const rawImages: Manifest[] = [];
    for (const one of [seeder, other]) {
      await one.seed('a', file, { dedupScope: owner });
      expect(await one.outcome('a')).toBe(PUBLISHED);
      rawImages.push((await one.rawImageOf('a')) as Manifest);
    }
    expect(rawImages[0]).toEqual(rawImages[1]);
    expect(rawImages[0]?.secrets.size).toBe(owner === publicScope ? 0 : 1);
  },
);

test('builds a 16 TiB raw image at no more cost than its qcow2 tables, and rejects a larger disk', async () => {
  const clusterBytes = 2 ** 18;
  await seeder.seed('a', writeQcow2({ virtualBytes: 2 ** 44, clusterBytes, clusters: clustersAt(1, 2 ** 26 - 1) }));
  await seeder.seed('b', writeQcow2({ virtualBytes: 2 ** 45, clusterBytes, clusters: clustersAt(1) }));
  expect(await seeder.outcome('a')).toBe(PUBLISHED);
  expect(await seeder.rawImageOf('a')).toMatchObject({ imageBytes: 2 ** 44, extents: { count: 5 } });
  expect(await seeder.outcome('b')).toContain('larger than 16 TiB');
  expect(seeder.builder().isBuilding(imageRef('b'))).toBe(false);
});

test.each([
  ['all L1 entries point to the same L2 table', 2 * CHUNK, 3 * CHUNK],
  ['all L1 entries point to the L1 table', 2 * CHUNK, 2 * CHUNK],
  ['all L2 entries point to the same cluster', 3 * CHUNK, 4 * CHUNK],
  ['all L2 entries point to their own table', 3 * CHUNK, 3 * CHUNK],
])('rejects a qcow2 file before reading more than its size if %s', async (_, tableAt, named) => {
  const file = writeQcow2({ virtualBytes: 2 ** 42, clusters: clustersAt(1) });
  const entry = Buffer.alloc(8);
  entry.writeUInt32BE(named, 4);
  file.fill(entry, tableAt, tableAt + CHUNK);
  let readBytes = 0;
  const read = async (offset: number, length: number): Promise<Uint8Array> => {
    readBytes += length;
    return file.subarray(offset, offset + length);
  };
  const { tables } = await readGuestRuns({ fileBytes: file.length, read });
  await expect(Array.fromAsync(tables)).rejects.toThrow('the same cluster twice');
  expect(readBytes).toBeLessThan(file.length);
});
