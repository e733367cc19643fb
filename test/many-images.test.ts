// Compares the work needed to add and delete one image in a real cache that holds few or many other images.
import { randomBytes } from 'node:crypto';
import { createManifestBuilder, createPackDescriptor, dedupScope, fixed64k, imageRef, limits } from '@quarry/content';
import { sampleRecord } from '@quarry/content/conformance';
import { removeImage } from '@quarry/image';
import { silentLogger as logger, systemClock as clock } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { createCalls } from '../packages/cache/src/calls.ts';
import { openDatabase } from '../packages/cache/src/database.ts';
import type { Database } from '../packages/cache/src/database.ts';
import { createDiskImageCatalog } from '../packages/cache/src/disk-image-catalog.ts';
import { createSpaceCalls } from '../packages/cache/src/evict-packs.ts';
import { openPackCacheParts } from '../packages/cache/src/open-cache-parts.ts';
import { openCacheDirectory } from '../packages/cache/src/cache-directory.ts';
import { cacheSettings } from '../packages/cache/src/cache-settings.ts';
import { temporaryCache } from '../packages/cache/test/temporary-cache.ts';

const project = dedupScope('project:one');
const commonDigest = randomBytes(limits.digestBytes);

function countingReads(database: Database, counts: { indexBytes: number }): Database {
  const count = (value: Uint8Array | undefined): Uint8Array | undefined => {
    counts.indexBytes += 1 + (value?.length ?? 0);
    return value;
  };
  return {
    ...database,
    find: async (key) => count(await database.find(key)),
    findMany: async (keys) => (await database.findMany(keys)).map(count),
    async *scan(prefix) {
      for await (const entry of database.scan(prefix)) {
        count(entry.value);
        yield entry;
      }
    },
  };
}

async function openCountingCache() {
  const temporary = await temporaryCache();
  await temporary.cache.close();
  const settings = cacheSettings({ directory: temporary.directory, keepsDescriptors: true });
  const directory = await openCacheDirectory(settings.directory, settings.fallbackIndex);
  const counts = { indexBytes: 0, packVisits: 0 };
  const sizes = { cacheBytes: 2 ** 20, writeBufferBytes: 2 ** 20 };
  const database = countingReads(await openDatabase(directory.index, { ...sizes, logger }), counts);
  const parts = await openPackCacheParts({ clock, logger, database, directory }, settings);
  onTestFinished(async () => {
    parts.recency.close();
    await database.close();
    await temporary.dispose();
  });
  const catalog = createDiskImageCatalog({ database, logger, directory: directory.path });
  const calls = createCalls(() => new Error('closed'));

  /** Adds a snapshot whose chunks the seeder no longer stores. All snapshots have one chunk in common. */
  const add = async (ref: string): Promise<void> => {
    const salt = randomBytes(limits.saltBytes);
    const descriptor = createPackDescriptor({ dedupScope: project, digests: commonDigest, lengths: [1], salt });
    const pack = await parts.lifecycle.enter(descriptor);
    parts.lifecycle.leave(pack);
    await parts.index.settled();
    const { presence } = pack;
    Object.defineProperty(pack, 'presence', {
      get() {
        counts.packVisits += 1;
        return presence;
      },
    });
    const builder = createManifestBuilder({ dedupScope: project, chunker: fixed64k });
    builder.addChunk(descriptor.id, 0, 1);
    const manifest = builder.build();
    await catalog.putManifest(manifest);
    await catalog.putRecord({ ...sampleRecord({ ref }), manifest: manifest.id });
  };
  const cache = { ...createSpaceCalls(parts, calls), access: () => expect.unreachable() };
  return { cache, catalog, counts, add };
}

test('adding and deleting an image costs the same whether the cache holds 100 or 300 images', async () => {
  const { cache, catalog, counts, add } = await openCountingCache();
  const costAmong = async (images: number): Promise<typeof counts> => {
    while (cache.usage().packs < images) await add(`image ${cache.usage().packs}`);
    Object.assign(counts, { indexBytes: 0, packVisits: 0 });
    await add('one');
    await cache.evict(0);
    await removeImage({ cache, catalog }, imageRef('one'));
    expect(cache.usage().packs).toBe(images);
    return { ...counts };
  };
  const amongFew = await costAmong(100);
  expect(await costAmong(300)).toEqual(amongFew);
});
