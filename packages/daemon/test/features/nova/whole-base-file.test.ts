import { mkdtemp, open, readdir, readFile, rm, stat, utimes, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { fullChunkSet, type PackId } from '@quarry/content';
import { isAllPresent, removeImage } from '@quarry/image';
import { createSeededRandom } from '@quarry/runtime';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { createTestNode } from '../../../../image/test/support/test-node.ts';
import { parentDirectory } from '../../../../cache/test/temporary-cache.ts';
import {
  CHUNK,
  dataBytesBelow,
  numbers,
  openRawFileHost,
  publishRelatedRawImages,
} from '../../support/raw-file-host.ts';
import type { RawFileHost, RawImage } from '../../support/raw-file-host.ts';

const seeder = createTestNode();
const rawImages = await publishRelatedRawImages(seeder);
const [debian, update, snapshot] = rawImages;

let root: string;
let host: RawFileHost;
beforeEach(async () => {
  root = await mkdtemp(join(parentDirectory(), 'quarry-raw-'));
  host = await openRawFileHost(seeder, root);
});
afterEach(async () => {
  await host.cache.close();
  await rm(root, { recursive: true });
});

const restart = async (): Promise<void> => {
  await host.cache.close();
  host = await openRawFileHost(seeder, root);
};
const expectBytes = async (path: string, { bytes }: RawImage): Promise<void> =>
  expect((await readFile(path)).equals(bytes), path).toBe(true);
const isServed = ({ manifest }: RawImage): boolean =>
  isAllPresent(host.cache.packs, manifest, { from: 0, to: manifest.imageBytes });
const chunksOf = ({ bytes }: RawImage): number[] => numbers(0, bytes.length / CHUNK);
const remove = ({ record }: RawImage): Promise<unknown> =>
  removeImage({ cache: host.cache.packs, catalog: host.cache.images }, record.ref);

const histories: Record<string, (rawImage: RawImage) => Promise<unknown>> = {
  'nothing was cached': async () => {},
  'the image was prefetched': (rawImage) => host.read(rawImage, chunksOf(rawImage)),
  'some chunks were cached': (rawImage) => host.read(rawImage, [1, 2, 7]),
  'a lazy file was started before a restart': async (rawImage) => {
    await host.begin(rawImage);
    await host.read(rawImage, [1, 2, 7]);
    await restart();
  },
  'an incomplete file was deleted': async (rawImage) => {
    await host.begin(rawImage);
    await host.read(rawImage, [1, 2, 7]);
    for (const name of await readdir(host.directory)) await rm(join(host.directory, name));
  },
  'Nova used and deleted an earlier file': async (rawImage) => {
    await utimes(await host.place(rawImage, 'old'), 1, 1);
    await rm(join(root, '_base', 'old'));
  },
};
for (const [history, before] of Object.entries(histories))
  test.each(rawImages)(
    `the base file of $record.ref is sparse and holds the only copy of new chunks if ${history}`,
    async (rawImage) => {
      await before(rawImage);
      const earlierBytes = await dataBytesBelow(join(root, 'cache'));
      const path = await host.place(rawImage, 'base');
      await utimes(path, 2, 2);
      await restart();
      await expectBytes(path, rawImage);
      const { blocks, mode } = await stat(path);
      expect(mode & 0o777).toBe(0o644);
      expect(512 * blocks).toBeLessThan(rawImage.bytes.length - 19 * CHUNK);
      expect(await dataBytesBelow(root)).toBe(512 * blocks + earlierBytes);
      expect((await host.cache.packs.verify()).badChunks).toEqual([]);
      expect(isServed(rawImage)).toBe(true);
      await host.cache.packs.evict(0);
      expect(await dataBytesBelow(root)).toBe(512 * blocks);
    },
  );

test('concurrent requests for a base file share one inode', async () => {
  const paths = await Promise.all(['a', 'b', 'c'].map((name) => host.place(debian, name)));
  expect(new Set(await Promise.all(paths.map(async (path) => (await stat(path)).ino))).size).toBe(1);
});

test.each([
  [debian, update, 0],
  [update, debian, 10],
  [debian, snapshot, 0],
  [update, snapshot, 10],
  [snapshot, update, 4],
])(
  "the cache stores a related image's shared chunks separately only if the first base file lacks them (%#)",
  async (first, second, cached) => {
    const paths = [await host.place(first, 'a'), await host.place(second, 'b')];
    const sizes = await Promise.all(paths.map(async (path) => 512 * (await stat(path)).blocks));
    const fileBytes = (sizes[0] ?? 0) + (sizes[1] ?? 0);
    expect(await dataBytesBelow(root)).toBe(fileBytes + cached * CHUNK);
    expect([isServed(first), isServed(second)]).toEqual([true, true]);
    await host.cache.packs.evict(0);
    expect(await dataBytesBelow(root)).toBe(fileBytes);
    expect(isServed(first)).toBe(true);
  },
);

test('a base file counts toward the cache size and can be evicted only after Nova has deleted its link', async () => {
  const path = await host.place(debian, 'base');
  await restart();
  expect(host.cache.packs.usage().cachedBytes).toBe(0);
  expect((await host.cache.packs.evict(0)).evictedPacks).toBe(0);
  await rm(path);
  await host.cache.packs.evict(0);
  expect(await readdir(host.directory)).toEqual([]);
});

test('a corrupt base file is neither repaired in place nor given to Nova again', async () => {
  const path = await host.place(debian, 'base');
  await using file = await open(path, 'r+');
  await file.write('damage', 5 * CHUNK);
  const damaged = await readFile(path);
  expect((await host.read(debian, chunksOf(debian))).equals(debian.bytes)).toBe(true);
  await expectBytes(await host.place(debian, 'again'), debian);
  expect((await readFile(path)).equals(damaged)).toBe(true);
});

test('deleting a private image releases its base file but retains the pinned packs that were stored in it', async () => {
  await host.read(debian, [0]);
  await host.cache.packs.pin(debian.manifest.packs, 'an operator');
  const path = await host.place(snapshot, 'base');
  await remove(snapshot);
  expect(await readdir(host.directory)).toEqual([]);
  await expectBytes(path, snapshot);
  const bytes = await host.cache.packs.readChunks(debian.manifest.packs[0] as PackId, 4, 8);
  expect(debian.bytes.subarray(4 * CHUNK, 12 * CHUNK).equals(bytes)).toBe(true);
});

test("an incomplete base file is readable only by its owner, and startup removes only the cache's own leftovers", async () => {
  await host.begin(snapshot);
  const [name = ''] = await readdir(host.directory);
  expect((await stat(join(host.directory, name))).mode & 0o777).toBe(0o600);
  for (const other of ['a.json', 'a.raw', 'lazy']) await writeFile(join(host.directory, other), '');
  await host.cache.close();
  await rm(join(root, 'cache', 'index'), { recursive: true });
  host = await openRawFileHost(seeder, root);
  expect((await readdir(host.directory)).sort()).toEqual(['a.json', 'a.raw', 'lazy']);
});

test("a missing base file directory causes a clear error and damages neither the cache nor Nova's file", async () => {
  const path = await host.place(debian, 'base');
  await rm(host.directory, { recursive: true });
  await expect(host.place(debian, 'again')).rejects.toMatchObject({
    code: 'IMAGE_CACHE_FAILED',
    message: expect.stringContaining(host.directory),
  });
  await restart();
  expect((await host.read(debian, chunksOf(debian))).equals(debian.bytes)).toBe(true);
  await expectBytes(path, debian);
});

const SEQUENCES = Number(process.env.QUARRY_RAW_SEQUENCES ?? 4);

test.each(numbers(1, SEQUENCES))(
  'random operations, three at a time, never modify a base file that was given to Nova (seed %i)',
  async (seed) => {
    const random = createSeededRandom(seed);
    const pick = <T>(items: readonly T[]): T => items[Math.floor(random.next() * items.length)] as T;
    const placed = new Map<string, RawImage>();
    const place = async (rawImage: RawImage): Promise<void> => {
      const path = await host.place(rawImage, `base-${random.next()}`);
      await expectBytes(path, rawImage);
      await utimes(path, 1, 1);
      placed.set(path, rawImage);
    };
    const actions: ((rawImage: RawImage) => Promise<unknown>)[] = [
      place,
      place,
      async (rawImage) => {
        const reference = host.cache.packs.reference(rawImage.manifest.packs);
        await host.begin(rawImage).finally(() => reference.release());
      },
      async (rawImage) => {
        const [chunk, reference] = [pick(chunksOf(rawImage)), host.cache.packs.reference(rawImage.manifest.packs)];
        const bytes = await host.read(rawImage, [chunk]).finally(() => reference.release());
        expect(bytes.equals(rawImage.bytes.subarray(chunk * CHUNK, (chunk + 1) * CHUNK))).toBe(true);
      },
      () => host.cache.packs.evict(0),
    ];
    const drop = async ({ manifest }: RawImage): Promise<void> => {
      const pack = pick(manifest.packs);
      await host.cache.packs.dropChunks(pack, fullChunkSet(host.cache.packs.present(pack)?.chunkCount ?? 1));
    };
    for (let round = 0; round < 5; round += 1) {
      await Promise.all(numbers(0, 3).map(() => pick(actions)(pick(rawImages))));
      expect((await host.cache.packs.verify()).badChunks).toEqual([]);
      await pick([restart, remove, drop])(pick(rawImages));
    }
    for (const [path, rawImage] of placed) {
      expect((await stat(path)).mtimeMs).toBe(1000);
      await expectBytes(path, rawImage);
    }
  },
);
