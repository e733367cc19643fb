// Tests the pins on a single host: who can create them, what they retain, and when they are removed.
import { fullChunkSet } from '@quarry/content';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { propertyRuns } from '../../../test/setup/property-runs.ts';
import { removePins } from '../src/cluster/follow-pins.ts';
import { nameOfPin } from '../src/pin.ts';
import type { PinOwner } from '../src/pin.ts';
import {
  createSigner,
  createWorld,
  DAY_MS,
  hang,
  imageOf,
  PACK_BYTES,
  packId,
  wanted,
  PACK_CHUNKS,
  rawImageOf,
} from './pin-world.ts';

const base = await imageOf('base', [0, 1]);
const web = await imageOf('web', [0, 1, 4]);
const mail = await imageOf('mail', [0, 5, 6]);
const images = [base, web, mail];

async function start() {
  const world = createWorld();
  return {
    ...world,
    seeder: await world.add('seeder'),
    node: await world.add('node'),
    other: await world.add('other'),
  };
}

test('retains exactly the images with active pins after any sequence of operations', async () => {
  const actions = fc.constantFrom('prefetch', 'shelve', 'operator', 'remove', 'delete', 'restart', 'evict', 'wait');
  const steps = fc.array(fc.tuple(actions, fc.constantFrom(...images)), { maxLength: 14 });
  const property = fc.property(steps, async (sequence) => {
    const { seeder, node, clock } = await start();
    const expected = new Map<string, { owner: PinOwner; image: typeof base; untilMs: number }>();
    const drop = (which: (pin: NonNullable<ReturnType<typeof expected.get>>) => boolean): void => {
      for (const [key, pin] of expected) if (which(pin)) expected.delete(key);
    };
    const packsOf = (owner: PinOwner, { manifest }: typeof base) =>
      owner === 'shelve' ? [...manifest.secrets.keys()] : manifest.packs;
    for (const [action, image] of sequence) {
      const { ref, manifest } = image.record;
      if (action === 'prefetch' || (action === 'shelve' && image !== base)) {
        const lifeMs = action === 'prefetch' ? 120_000 : Infinity;
        expected.set(`${action} ${ref}`, { owner: action, image, untilMs: clock.wallMs() + lifeMs });
        expect(await seeder.request(node, { add: [wanted(action, image, lifeMs)] })).toMatchObject([
          { state: 'complete' },
        ]);
      } else if (action === 'operator') {
        await node.download(image);
        await node.pins().pinLocal({ image: ref, manifest });
        expected.set(`operator ${ref}`, { owner: 'operator', image, untilMs: Infinity });
      } else if (action === 'remove') {
        await seeder.request(node, { remove: [nameOfPin(wanted('prefetch', image))] });
        expected.delete(`prefetch ${ref}`);
      } else if (action === 'delete') {
        await node.delete(image);
        drop((pin) => pin.image === image);
      } else if (action === 'restart') {
        await node.stop();
        await node.start();
      } else if (action === 'evict') {
        await node.cache.evict(0);
        drop((pin) => packsOf(pin.owner, pin.image).some((pack) => !node.cache.present(pack)));
      } else if (action === 'wait') {
        await clock.advance(130_000);
        drop(({ untilMs }) => untilMs <= clock.wallMs());
      }
      await clock.advance(100);
      const listed = await seeder.request(node, { isListing: true });
      expect(listed.map((pin) => `${pin.owner} ${pin.image}`).sort()).toEqual([...expected.keys()].sort());
      for (const pin of listed) expect(pin).toMatchObject({ state: 'complete', presentBytes: pin.wantedBytes });
      expect((await node.cache.pins()).size).toBe(expected.size);
      for (const pin of expected.values()) if (pin.owner !== 'shelve') expect(node.has(pin.image)).toBe(true);
    }
    await Promise.all([seeder.stop(), node.stop()]);
  });
  await fc.assert(property, { numRuns: propertyRuns(30) });
});

test("counts only private packs toward the size of a shelve pin, but also retains the base image's packs", async () => {
  const { seeder, node } = await start();
  expect(await seeder.request(node, { add: [wanted('shelve', mail)] })).toMatchObject([
    { wantedBytes: 2 * PACK_BYTES },
  ]);
  expect(Object.keys(node.content())).toEqual(['0', '5', '6']);
});

test("resumes a pin's download after a failure and after a restart, without a new request", async () => {
  const { seeder, node, clock } = await start();
  node.state.beforeFetch = () => Promise.reject(new Error('no\nsource'));
  expect(await seeder.request(node, { add: [wanted('prefetch', web)] })).toMatchObject([
    { state: 'failed', reason: 'no source' },
  ]);
  node.state.beforeFetch = hang;
  await clock.advance(20_000);
  expect(node.pins().list()).toMatchObject([{ state: 'filling', presentBytes: 0, wantedBytes: 3 * PACK_BYTES }]);
  await node.stop();
  node.state.beforeFetch = async () => {};
  await node.start();
  await clock.advance(100);
  expect(node.has(web)).toBe(true);
});

test('restores the longest requested lifetime of a prefetch pin and the latest of a lazy pin after a restart', async () => {
  const rawImage = await rawImageOf(web, [4]);
  const lives = fc.array(fc.constantFrom(15_000, 3_000_000, 30 * DAY_MS, Infinity), { minLength: 1, maxLength: 3 });
  const property = fc.property(lives, async (all) => {
    const { seeder, node } = await start();
    await seeder.download(rawImage);
    for (const lifeMs of all) {
      await seeder.request(node, { add: [wanted('prefetch', web, lifeMs)] });
      await node.request(seeder, { add: [wanted('lazy', rawImage, lifeMs)] });
    }
    for (const host of [seeder, node]) await host.stop().then(() => host.start());
    const lastMs = all.at(-1) ?? 0;
    expect([...node.pins().list(), ...seeder.pins().list()]).toMatchObject([
      { lifeMs: Math.max(...all) },
      // After startup, a seeder gives hosts an hour to renew their pins.
      { lifeMs: Math.max(3_600_000, Math.min(lastMs, 7 * DAY_MS)) },
    ]);
  });
  await fc.assert(property, { numRuns: propertyRuns(20) });
});

test('refetches a corrupt chunk of a pinned image', async () => {
  const { seeder, node, clock } = await start();
  await seeder.request(node, { add: [wanted('prefetch', web)] });
  await node.cache.dropChunks(packId(4), { chunkCount: 4, bits: Uint8Array.of(2) });
  await clock.advance(100);
  expect(node.has(web)).toBe(true);
});

describe('pin admission', () => {
  test('refuses images without a trusted signature, deleted images, raw images, and new images during a drain', async () => {
    const { seeder, node, tombstones } = await start();
    tombstones.add('mail');
    const forged = { record: { ...web.record, publishedAtMs: 5 } };
    const refused = [forged, await imageOf('web', [4], createSigner()), mail, await imageOf('raw-image:web', [4])];
    for (const image of refused)
      expect(await seeder.request(node, { add: [wanted('prefetch', image)] })).toMatchObject([{ state: 'refused' }]);
    node.state.isDraining = true;
    expect(await seeder.request(node, { add: [wanted('prefetch', web)] })).toMatchObject([{ state: 'refused' }]);
    expect([node.content(), await Array.fromAsync(node.catalog.listRecords())]).toEqual([{}, []]);
  });

  test('refuses all pin requests from another node, which can neither list nor remove existing pins', async () => {
    const { seeder, node, other, run } = await start();
    await seeder.request(node, { add: [wanted('prefetch', web), wanted('shelve', web)] });
    await node.pins().pinLocal(nameOfPin(wanted('operator', web)));
    const all = (['operator', 'prefetch', 'shelve', 'lazy'] as const).map((owner) => wanted(owner, web, 1));
    const answers = await other.request(node, { add: all, remove: all.map(nameOfPin), isListing: true });
    expect(answers.map(({ state, wantedBytes }) => [state, wantedBytes])).toEqual(answers.map(() => ['refused', 0]));
    expect(await run(removePins(other, node.peer, [nameOfPin(wanted('prefetch', web))]))).toBe(false);
    await seeder.request(node, { remove: [nameOfPin(wanted('operator', web))] });
    expect(
      node
        .pins()
        .list()
        .map(({ lifeMs }) => lifeMs > 60_000),
    ).toEqual([true, true, true]);
  });

  test('rate-limits the pin requests of a node', async () => {
    const { seeder, node } = await start();
    const remove = Array.from({ length: 2048 }, () => nameOfPin(wanted('lazy', web)));
    await expect(node.request(seeder, { remove })).rejects.toMatchObject({ code: 'SWARM_REFUSED' });
    await seeder.request(node, { remove });
  });
});

describe('pin space accounting', () => {
  test('never exceeds the pin capacity, even with concurrent requests, and counts shared packs once', async () => {
    const property = fc.property(fc.shuffledSubarray(images), fc.nat(6), async (chosen, maxPacks) => {
      const { seeder, node } = await start();
      node.state.maxPinnedBytes = maxPacks * PACK_BYTES;
      const answers = await seeder.request(node, { add: chosen.map((image) => wanted('prefetch', image)) });
      const kept = new Set(Array.from((await node.cache.pins()).values()).flat());
      expect(kept.size).toBeLessThanOrEqual(maxPacks);
      expect(Object.keys(node.content())).toHaveLength(kept.size);
      for (const { image } of answers.filter(({ state }) => state !== 'complete')) {
        const packs = chosen.find(({ record }) => record.ref === image)?.manifest.packs;
        expect(kept.union(new Set(packs)).size).toBeGreaterThan(maxPacks);
      }
    });
    await fc.assert(property, { numRuns: propertyRuns(30) });
  });

  test('evicts unpinned images from a full cache first, then weak pins, and never operator pins', async () => {
    const { seeder, node, clock } = await start();
    await seeder.request(node, { add: [wanted('shelve', mail)] });
    await node.download(base);
    await node.pins().pinLocal(nameOfPin(wanted('operator', base)));
    await node.download(await imageOf('recent', [2, 3]));
    await node.cache.evict(4 * PACK_BYTES);
    expect(Object.keys(node.content())).toEqual(['0', '1', '5', '6']);
    await node.cache.evict(0);
    await clock.advance(0);
    expect(Object.keys(node.content())).toEqual(['0', '1']);
    expect(node.pins().list()).toMatchObject([{ owner: 'operator' }]);
  });

  test('cancels a running prefetch if pins alone exceed the cache limit, and reports the reason to the requester', async () => {
    const { seeder, node, run } = await start();
    node.state.beforeFetch = hang;
    await seeder.request(node, { add: [wanted('prefetch', web)] });
    await run(node.pins().makeSpace(3 * PACK_BYTES));
    expect(node.pins().list()).toHaveLength(1);
    await run(node.pins().makeSpace(2 * PACK_BYTES));
    expect(await seeder.request(node, { add: [wanted('prefetch', web, DAY_MS)] })).toMatchObject([
      { state: 'refused', reason: 'evicted to free disk space on this host' },
    ]);
  });
});

test.for(['prefetch', 'shelve'] as const)(
  'fails a %s pin of a snapshot that exists only in Glance, and triggers a seeder read only for a prefetch',
  async (owner) => {
    const world = createWorld();
    const requester = await world.add('seeder');
    const host = await world.add('a');
    host.state.isSourceLost = true;
    const statuses = await requester.request(host, { add: [wanted(owner, await imageOf('evicted', [4]))] });
    expect(statuses).toMatchObject([
      { state: 'failed', reason: expect.stringContaining('a pin cannot read from Glance') },
    ]);
    expect(host.state.noSourceReports).toBe(owner === 'prefetch' ? 1 : 0);
  },
);

test("removes a weak pin on a seeder when a pack's chunks are evicted, even though its descriptor remains", async () => {
  const world = createWorld();
  const seeder = await world.add('seeder');
  await seeder.request(seeder, { add: [wanted('prefetch', await imageOf('evicted', [4]))] });
  await seeder.cache.dropChunks(packId(4), fullChunkSet(PACK_CHUNKS));
  await world.clock.advance(1000);
  expect([(await seeder.cache.pins()).size, seeder.state.cachedChunks]).toEqual([0, PACK_CHUNKS]);
});
