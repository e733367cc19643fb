// A seeder retains a raw image for exactly as long as a host needs it.
import { fullChunkSet, type PeerId } from '@quarry/content';
import type { FoundManifest } from '@quarry/download';
import { createLifecycle } from '@quarry/runtime';
import * as fc from 'fast-check';
import { expect, onTestFinished, test } from 'vitest';
import { propertyRuns } from '../../../test/setup/property-runs.ts';
import { createLazyPins } from '../src/cluster/lazy-pins.ts';
import type { LazyPin } from '../src/cluster/lazy-pins.ts';
import { createWorld, DAY_MS, imageOf, PACK_BYTES, PACK_CHUNKS, packId, wanted } from './pin-world.ts';
import type { Host } from './pin-world.ts';

const rawImage = await imageOf('raw-image:web', [4, 5]);
const image = await imageOf('web', [6]);

async function start() {
  const world = createWorld();
  const seeder = await world.add('seeder');
  await seeder.download(rawImage);
  const counts = { reports: 0 };
  const startDaemon = (host: Host) => {
    const running = createLifecycle();
    onTestFinished(() => running.close());
    const seeders = (): PeerId[] => world.peersOf('seeder');
    const pin = createLazyPins({ ...host, seeders, reportNoSource: () => void (counts.reports += 1) }, running);
    return { keep: () => pin(rawImage.record), stop: () => running.close() };
  };
  const isKept = async (from: Host, found = rawImage): Promise<boolean> =>
    (await from.request(seeder, { add: [wanted('lazy', found)] }))[0]?.state === 'complete';
  return { ...world, seeder, counts, startDaemon, isKept, a: await world.add('a'), b: await world.add('b') };
}

test('retains a deleted raw image across host and seeder restarts until the last lazy file is released', async () => {
  const actions = fc.constantFrom('keep', 'release', 'restart host', 'restart seeder', 'evict', 'delete');
  const steps = fc.array(fc.tuple(actions, fc.constantFrom('a', 'b'), fc.constantFrom(0, 1000)), { maxLength: 12 });
  const property = fc.property(steps, async (sequence) => {
    const world = await start();
    const { seeder, clock } = world;
    const daemons = { a: world.startDaemon(world.a), b: world.startDaemon(world.b) };
    const pins: Record<'a' | 'b', LazyPin[]> = { a: [daemons.a.keep()], b: [] };
    const first = daemons.a.keep();
    expect(await world.run(first.isKept())).toBe(true);
    for (const [action, name, ms] of sequence) {
      if (action === 'keep') pins[name].push(daemons[name].keep());
      if (action === 'release') pins[name].pop()?.release();
      if (action === 'restart seeder') await seeder.stop().then(() => seeder.start());
      if (action === 'evict') await seeder.cache.evict(0);
      if (action === 'delete') await seeder.delete(rawImage);
      if (action === 'restart host' && name === 'b' && pins.b.length > 0) {
        const stopped = daemons.b.stop();
        for (const pin of pins.b) pin.release();
        await stopped;
        daemons.b = world.startDaemon(world.b);
        pins.b = [daemons.b.keep()];
      }
      await clock.advance(ms);
      expect(seeder.has(rawImage)).toBe(true);
    }
    await seeder.delete(rawImage);
    await clock.advance(5000);
    for (const pin of [first, ...pins.a]) pin.release();
    await clock.advance(5000);
    expect(seeder.has(rawImage)).toBe(pins.b.length > 0);
    for (const pin of pins.b) pin.release();
    await clock.advance(5000);
    expect([seeder.content(), (await seeder.cache.pins()).size]).toEqual([{}, 0]);
  });
  await fc.assert(property, { numRuns: propertyRuns(40) });
});

test('expires an unrenewed lazy pin of a deleted image, but not in the first hour after a seeder restart', async () => {
  const { seeder, a, b, clock, isKept } = await start();
  await isKept(a);
  await Promise.all([a.stop(), b.stop(), seeder.delete(rawImage)]);
  await clock.advance(3_610_000);
  expect(seeder.state.outlived).toEqual(['a']);
  await seeder.stop();
  await clock.advance(DAY_MS);
  await seeder.start();
  await clock.advance(3_500_000);
  expect(seeder.has(rawImage)).toBe(true);
  await clock.advance(200_000);
  expect([seeder.content(), seeder.state.outlived]).toEqual([{}, []]);
});

test('reports a missing source for a private raw image only if a seeder had previously pinned it', async () => {
  const { seeder, a, clock, counts, startDaemon } = await start();
  await seeder.stop();
  const pin = startDaemon(a).keep();
  await clock.advance(2000);
  expect(await pin.isKept()).toBe(false);
  await seeder.cache.evict(0);
  await seeder.start();
  await clock.advance(600_000);
  expect([await pin.isKept(), counts.reports]).toEqual([false, 0]);
  await seeder.download(rawImage);
  await clock.advance(20_000);
  counts.reports = 0;
  await clock.advance(60_000);
  expect([await pin.isKept(), counts.reports]).toEqual([true, 0]);

  await seeder.stop();
  for (const reason of (await seeder.cache.pins()).keys()) await seeder.cache.unpin(reason);
  await seeder.cache.evict(0);
  await seeder.start();
  await clock.advance(60_000);
  expect([await pin.isKept(), counts.reports > 0]).toEqual([false, true]);
});

test('does not report a raw image as pinned if the seeder evicts a chunk while saving the pin', async () => {
  const { seeder, a, isKept } = await start();
  const pin = seeder.cache.pin.bind(seeder.cache);
  seeder.cache.pin = async (...args) => {
    await seeder.cache.dropChunks(packId(4), fullChunkSet(PACK_CHUNKS));
    await pin(...args);
  };
  expect(await isKept(a)).toBe(false);
});

test('confirms a lazy pin within 2 s even if the seeder does not know the host yet', async () => {
  const { a, clock, members, startDaemon } = await start();
  const member = members.get(a.peer);
  members.delete(a.peer);
  clock.after(1200, () => member && members.set(a.peer, member));
  const answer = startDaemon(a).keep().isKept();
  await clock.advance(2000);
  expect(await answer).toBe(true);
});

test('accepts lazy pins only for complete raw images whose record the host has read, up to a per-host limit', async () => {
  const { seeder, a, add, isKept } = await start();
  await seeder.download(image);
  const guesses = [
    { ...rawImage.record, hash: image.record.hash },
    { ...rawImage.record, manifest: image.manifest.id },
    image.record,
  ];
  for (const record of guesses) expect(await isKept(a, { ...rawImage, record })).toBe(false);

  const greedy = await add('c');
  const rawImages = await Promise.all(Array.from({ length: 1026 }, (_, n) => imageOf(`raw-image:${n}`, [4])));
  for (const { record, manifest } of rawImages)
    await Promise.all([seeder.catalog.putManifest(manifest), seeder.catalog.putRecord(record)]);
  const answers = await greedy.request(seeder, { add: rawImages.map((one) => wanted('lazy', one)) });
  const kept = answers.filter(({ state }) => state !== 'refused').length;
  expect([kept, await isKept(a)]).toEqual([1024, true]);
});

test('limits lazy pins to half of the capacity, and to a quarter per approved host or for all unapproved hosts', async () => {
  const rawImages = await Promise.all([0, 1, 2, 3, 4, 5, 6, 7].map((pack) => imageOf(`raw-image:${pack}`, [pack])));
  const names = ['a', 'b', 'c', 'waiting1', 'waiting2', 'waiting3'];
  const requests = fc.array(fc.tuple(fc.constantFrom(...names), fc.nat(7)), {
    minLength: 1,
    maxLength: 30,
    size: 'max',
  });
  const property = fc.property(requests, async (sequence) => {
    const world = createWorld();
    const seeder = await world.add('seeder');
    seeder.state.maxPinnedBytes = 8 * PACK_BYTES;
    for (const found of rawImages) await seeder.download(found);
    for (const name of names.slice(3)) world.groups.set(name, undefined);
    const hosts = await Promise.all(names.map((name) => world.add(name)));
    const kept = new Map<string, Set<number>>();
    for (const [name, index] of sequence) {
      const quotaKey = name.replace(/\d/, '');
      const own = new Set(kept.get(quotaKey)).add(index);
      const fits = own.size <= 2 && new Set([index, ...[...kept.values()].flatMap((some) => [...some])]).size <= 4;
      const add = [wanted('lazy', rawImages[index] as FoundManifest)];
      const [status] = await (hosts[names.indexOf(name)] as Host).request(seeder, { add });
      expect(status?.state).toBe(fits ? 'complete' : 'refused');
      if (fits) kept.set(quotaKey, own);
    }
    // Guests depend on these pins, so shrinking the cache must not remove any.
    const before = seeder.pins().list().length;
    seeder.state.maxPinnedBytes = 1;
    await seeder.stop().then(() => seeder.start());
    await world.clock.advance(1000);
    expect(seeder.pins().list()).toHaveLength(before);
  });
  await fc.assert(property, { numRuns: propertyRuns(15) });
});
