// A purge must list and delete all cached data of an image, even if the image was chunked in two ways or read twice.
import { dedupScope, imageRef } from '@quarry/content';
import type { ImageRef } from '@quarry/content';
import { createMemoryImageCatalog, createMemoryPackCache } from '@quarry/content/memory';
import { ingestImage, removeImage, removeOrphanedPacks } from '@quarry/image';
import { createSeededRandom, createVirtualClock, silentLogger } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { createImageLabels } from '../../src/images/image-names.ts';
import { listImages } from '../../src/images/list-images.ts';
import { previewPurge, purgeImages } from '../../src/images/purge-images.ts';
import { createSigner } from '../support/signer.ts';

const ref = imageRef('private');
const MIB = 2 ** 20;

function node() {
  const labels = createImageLabels();
  const [cache, catalog, signer, clock] = [
    createMemoryPackCache(),
    createMemoryImageCatalog(),
    createSigner(),
    createVirtualClock(),
  ];
  return {
    cache,
    catalog,
    signer,
    clock,
    read: async (bytes: Uint8Array): Promise<void> => {
      const source = (async function* () {
        yield bytes.slice();
      })();
      const image = { ref, dedupScope: dedupScope('project:p1'), bytes: source, hash: 'sha256' as const };
      await ingestImage({ cache, catalog, signer, clock, logger: silentLogger }, image);
      await clock.advance(1);
    },
    localBytes: async (): Promise<number | undefined> => {
      const pins = { imagesOf: () => new Set<ImageRef>() };
      const deps = { cache, catalog, signer, labels, pins, trust: { keys: [] }, peerOfKey: () => 'peer' };
      const listed = await listImages({ ...deps, listRecords: async () => [], demand: { perDay: () => 0 } }, {});
      return listed[0]?.localBytes;
    },
    preview: () => previewPurge({ cache, catalog, labels }, 'all', {}),
    purge: () =>
      purgeImages(
        {
          cache,
          catalog,
          publishTombstone: async () => {},
          async forget(image: ImageRef) {
            const { packs, bytes } = await removeImage({ cache, catalog }, image);
            return { packs: packs.length, bytes };
          },
        },
        { what: 'all', isClusterWide: false },
        {},
      ),
  };
}

const bytes = createSeededRandom(1).bytes(MIB);

test("counts an image's cached chunks even if its latest record comes from another host", async () => {
  const { catalog, read, localBytes } = node();
  await read(bytes);
  const other = node();
  await other.clock.advance(1000);
  await other.read(bytes);
  for (const record of await other.catalog.findRecords(ref)) await catalog.putRecord(record);
  expect(await localBytes()).toBe(MIB);
});

test('a purge also deletes the chunks of a superseded record', async () => {
  const { cache, read, purge, preview } = node();
  await read(bytes);
  expect(await preview()).toEqual({ images: [{ image: ref, name: ref, bytes: MIB }], bytes: MIB });
  await read(createSeededRandom(2).bytes(MIB));
  expect(cache.usage().presentBytes).toBe(2 * MIB);
  expect(await purge()).toMatchObject({ images: [ref], bytes: 2 * MIB });
  expect(cache.usage().presentBytes).toBe(0);
});

test('a purge retains the chunks of an ingest in progress', async () => {
  const { cache, read, purge } = node();
  await read(bytes);
  const packs = Array.from(cache.inventory(), ({ pack }) => pack);
  await read(createSeededRandom(2).bytes(MIB));
  cache.reference(packs);
  await purge();
  expect(Array.from(cache.inventory(), ({ pack }) => pack)).toEqual(packs);
});

test('an image that is published during the orphan sweep keeps its chunks', async () => {
  const { cache, catalog, read } = node();
  await read(bytes);
  await catalog.removeRecords(ref); // its chunks are now orphaned
  // Simulate a race in which the new record is written just after the sweep has read the use counts.
  const slow: typeof catalog = {
    ...catalog,
    async countUses(packs) {
      const uses = await catalog.countUses(packs);
      await read(bytes);
      return uses;
    },
  };
  await removeOrphanedPacks({ cache, catalog: slow });
  expect(cache.usage().presentBytes).toBe(MIB);
  await removeOrphanedPacks({ cache, catalog });
  expect(cache.usage().presentBytes).toBe(MIB);
});
