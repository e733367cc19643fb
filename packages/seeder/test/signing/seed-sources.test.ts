import { addChunk, createChunkSet, imageRef } from '@quarry/content';
import type { Origin } from '@quarry/content';
import { createMemoryOrigin } from '@quarry/content/memory';
import { removeImage } from '@quarry/image';
import { createSeededRandom } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { createSeeding } from '../../src/signing/index.ts';
import { createTestSeeder } from '../test-seeder.ts';

const a = imageRef('a.img');
const bytesOf = (seed: number): Uint8Array => createSeededRandom(seed).bytes(2 ** 20);

function seeder() {
  const deps = createTestSeeder();
  const { clock, cache, catalog } = deps;
  const origin = createMemoryOrigin();
  const seeding = createSeeding({ ...deps, labels: { note() {} } });
  /** Drops a chunk, as a failing disk would. */
  const loseChunk = async (): Promise<void> => {
    const [record] = await catalog.findRecords(a);
    const manifest = record && (await catalog.findManifest(record.manifest));
    const pack = manifest?.packs[0];
    const present = pack && cache.present(pack);
    if (!pack || !present) throw new Error('expected the image to have a cached pack');
    const lost = createChunkSet(present.chunkCount);
    addChunk(lost, 0);
    await cache.dropChunks(pack, lost);
  };
  const presentBytes = (): number => cache.usage().presentBytes;
  return { clock, cache, catalog, origin, seeding, loseChunk, presentBytes };
}

test('rereads an image that lost chunks, with exponential backoff', async () => {
  const { clock, origin, seeding, loseChunk, presentBytes, catalog } = seeder();
  origin.put(a, bytesOf(1));
  await seeding.seed([{ origin, ref: a }], {});
  const whole = presentBytes();
  for (const pauseMs of [1000, 2000, 4000]) {
    await loseChunk();
    await clock.advance(pauseMs - 1);
    expect(presentBytes()).toBeLessThan(whole);
    const [before] = await catalog.findRecords(a);
    await clock.advance(1);
    await expect.poll(async () => (await catalog.findRecords(a))[0]).not.toEqual(before);
    expect(presentBytes()).toBe(whole);
  }
  origin.put(a, bytesOf(2));
  await loseChunk();
  await clock.advance(8000);
  const { value } = (await origin.describe(a)).hash ?? {};
  await expect.poll(async () => (await catalog.findRecords(a))[0]?.hash?.value).toBe(value);
});

test('does not reread a purged image', async () => {
  const { clock, cache, catalog, origin, seeding, presentBytes } = seeder();
  origin.put(a, bytesOf(1));
  let reads = 0;
  const counted: Origin = {
    ...origin,
    describe(ref, abortOptions) {
      reads += 1;
      return origin.describe(ref, abortOptions);
    },
  };
  await seeding.seed([{ origin: counted, ref: a }], {});
  await removeImage({ cache, catalog }, a);
  await clock.advance(10_000);
  expect(reads).toBe(1);
  expect(presentBytes()).toBe(0);
});

test('protects a seeded image from eviction, and removes its packs as soon as it is purged', async () => {
  const { cache, catalog, origin, seeding, presentBytes } = seeder();
  for (const [i, ref] of ['kept', 'purged'].entries()) {
    origin.put(imageRef(ref), bytesOf(i));
    await seeding.seed([{ origin, ref }], {});
  }
  await cache.evict(0);
  expect(presentBytes()).toBe(2 * 2 ** 20);
  const { packs } = await removeImage({ cache, catalog }, imageRef('purged'));
  // `findPack` would still return a purged pack if a reference were keeping its file on disk.
  for (const pack of packs) expect(await cache.findPack(pack)).toBeUndefined();
  expect(packs.length).toBeGreaterThan(0);
  expect(presentBytes()).toBe(2 ** 20);
});

test('does not restore an image that is purged while it is being reread', async () => {
  const { clock, cache, catalog, origin, seeding, loseChunk, presentBytes } = seeder();
  origin.put(a, bytesOf(1));
  const reading = Promise.withResolvers<void>();
  const purged = Promise.withResolvers<void>();
  let opened = 0;
  const slow: Origin = {
    ...origin,
    async *open(image, options) {
      opened += 1;
      if (opened === 2) {
        reading.resolve();
        await purged.promise;
      }
      yield* origin.open(image, options);
    },
  };
  await seeding.seed([{ origin: slow, ref: a }], {});
  await loseChunk();
  await clock.advance(1000);
  await reading.promise;
  await removeImage({ cache, catalog }, a);
  purged.resolve();
  await expect.poll(presentBytes).toBe(0);
  await clock.advance(3_600_000);
  expect(await catalog.findRecords(a)).toEqual([]);
  expect(opened).toBe(2);
});

test('reports a second file with the same name as a failure instead of replacing the first', async () => {
  const [first, second] = [seeder(), createMemoryOrigin()];
  first.origin.put(a, bytesOf(1));
  second.put(a, bytesOf(2));
  const sources = [first.origin, second].map((origin) => ({ origin, ref: a }));
  const { images, failures } = await first.seeding.seed(sources, {});
  expect(images).toHaveLength(1);
  expect(failures).toMatchObject([{ image: a, message: expect.stringContaining('Rename') }]);
});
