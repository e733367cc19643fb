// A purge must list and delete all cached data of an image, even if the image was chunked in two ways or read twice.
import { dedupScope, imageRef } from '@quarry/content';
import type { ImageRef } from '@quarry/content';
import { createMemoryImageCatalog, createMemoryPackCache } from '@quarry/content/memory';
import { ingestImage, removeImage, removeOrphanedPacks } from '@quarry/image';
import { createSeededRandom, createVirtualClock, silentLogger } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { usageByProject } from '../../src/features/images/usage-by-project.ts';
import type { ImageLifecycle } from '../../src/images/image-lifecycle.ts';
import { createImageLabels } from '../../src/images/image-names.ts';
import { listImages } from '../../src/images/list-images.ts';
import { createPurger } from '../../src/images/purge-images.ts';
import { targetOf } from '../../src/images/purges.ts';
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
  const forget: ImageLifecycle['forget'] = async (image, _, which) => {
    const { packs, bytes } = await removeImage({ cache, catalog }, image, { which });
    return { packs: packs.length, bytes };
  };
  const purger = createPurger({ cache, catalog, labels, clock, images: { forget } });
  return {
    purger,
    cache,
    catalog,
    signer,
    clock,
    read: async (bytes: Uint8Array, id = ref, scope = 'project:p1'): Promise<void> => {
      const source = (async function* () {
        yield bytes.slice();
      })();
      const image = { ref: id, dedupScope: dedupScope(scope), bytes: source, hash: 'sha256' as const };
      await ingestImage({ cache, catalog, signer, clock, logger: silentLogger }, image);
      await clock.advance(1);
    },
    localBytes: async (): Promise<number | undefined> => {
      const pins = { imagesOf: () => new Set<ImageRef>() };
      const deps = { cache, catalog, signer, labels, pins, trust: { keys: [] }, peerOfKey: () => 'peer' };
      const listed = await listImages({ ...deps, listRecords: async () => [], demand: { perDay: () => 0 } }, {});
      return listed[0]?.localBytes;
    },
    preview: () => purger.preview(targetOf('all'), {}),
    purge: async (what = 'all') => {
      let isDone = false;
      const purging = purger.purge(targetOf(what), {}).finally(() => (isDone = true));
      for (let turns = 0; turns < 100; turns += 1) if (!isDone) await clock.advance(250);
      return await purging;
    },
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
  expect(await preview()).toMatchObject({ images: [{ image: ref, name: ref, bytes: MIB }], bytes: MIB });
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
  expect(await purge()).toMatchObject({ leftBytes: MIB });
  expect(Array.from(cache.inventory(), ({ pack }) => pack)).toEqual(packs);
});

test('a repeated purge keeps reporting the data that a reader still uses', async () => {
  const { cache, read, purge } = node();
  await read(bytes);
  const reference = cache.reference(Array.from(cache.inventory(), ({ pack }) => pack));
  expect(await purge(ref)).toMatchObject({ images: [ref], leftBytes: MIB });
  expect(await purge(ref)).toMatchObject({ images: [], leftBytes: MIB });
  reference.release();
  expect(await purge(ref)).toMatchObject({ leftBytes: 0 });
});

test("a host that learns of a purge late deletes only the project's earlier images", async () => {
  const { catalog, clock, purger, read } = node();
  await read(bytes);
  await read(bytes, imageRef('of-others'), 'project:p2');
  const purges = new Map([[targetOf('project:P1'), clock.wallMs()]]);
  await clock.advance(1);
  await read(bytes, imageRef('later'));
  await purger.catchUp(purges, {});
  expect(await Array.fromAsync(catalog.listRecords(), (record) => record.ref)).toEqual(['later', 'of-others']);
});

test('the totals by project count shared chunks once, and add up to the size of the cache', async () => {
  const host = node();
  await host.read(bytes, imageRef('base'), 'public');
  await host.read(bytes, imageRef('copy'), 'public');
  await host.read(Buffer.concat([bytes, createSeededRandom(2).bytes(2 * MIB)]));
  const { projects, cachedBytes } = await usageByProject(host, {});
  expect(projects).toMatchObject([
    { project: 'p1', images: 1 },
    { project: null, images: 2, cachedBytes: MIB },
  ]);
  expect(cachedBytes).toBe(host.cache.usage().cachedBytes);
  expect(cachedBytes).toBeLessThan(3.5 * MIB);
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

test.for([true, false])(
  'a purge erases a public image that shares a few chunks (still listed: %s)',
  async (isListed) => {
    const { read, purge, cache, catalog } = node();
    const random = createSeededRandom(7);
    const [shared, secret, other] = [random.bytes(MIB), random.bytes(4 * MIB), random.bytes(MIB)];
    await read(Buffer.concat([shared, secret]), ref, 'public');
    await read(Buffer.concat([shared, other]), imageRef('other'), 'public');
    if (!isListed) await removeImage({ cache, catalog }, ref, { keepsPublic: true });
    expect(cache.usage().presentBytes).toBeGreaterThan(6 * MIB);
    expect((await purge(ref)).bytes).toBeGreaterThanOrEqual(4 * MIB);
    expect(cache.usage().presentBytes).toBe(2 * MIB);
  },
);
