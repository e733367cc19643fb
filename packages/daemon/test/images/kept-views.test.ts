// A seeder keeps a guest view exactly while a host needs it. Both halves run on a virtual clock.
import type { PeerId } from '@quarry/content';
import { createMemoryImageCatalog, createMemoryPackStore } from '@quarry/content/memory';
import { removeImage } from '@quarry/image';
import { createLifecycle, createVirtualClock, silentLogger as logger } from '@quarry/runtime';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { claimOf } from '../../src/cluster/guest-view-calls.ts';
import { createWarnings } from '../../src/common/warnings.ts';
import { openKeptViews } from '../../src/images/kept-views.ts';
import { createSeederRefs } from '../../src/images/seeder-refs.ts';
import type { SeederRef } from '../../src/images/seeder-refs.ts';
import { createSigner } from '../support/signer.ts';
import { publish, sourceKey } from '../support/view-host.ts';

const DAY_MS = 86_400_000;
const signer = createSigner();
const seeders = () => ['seeder' as PeerId];

async function start() {
  const [store, catalog, clock] = [createMemoryPackStore(), createMemoryImageCatalog(), createVirtualClock()];
  const warnings = createWarnings({ logger });
  const room = { freeBytes: Infinity };
  const hostNames = () => new Map([['a', 'compute-1']]);
  const deps = {
    store,
    catalog,
    clock,
    signer,
    logger,
    warnings,
    hostNames,
    hasLostRecords: () => false,
    restored: () => [],
    freeBytes: async () => room.freeBytes,
  };
  const view = await publish(deps, 1, 'view');
  let lifecycle = createLifecycle();
  let answer = await openKeptViews(deps, lifecycle);
  const sendQuery = (peer: string, request = {}, machine = peer) =>
    answer({ ...claimOf(view.record), isRelease: false, ...request }, { peer: peer as PeerId, machine });
  return {
    ...deps,
    view,
    room,
    sendQuery,
    stopSeeder: () => lifecycle.close(),
    async restartSeeder() {
      await lifecycle.close();
      answer = await openKeptViews(deps, (lifecycle = createLifecycle()));
    },
    startHost(peer: string) {
      const running = createLifecycle();
      const refs = createSeederRefs(
        { clock, logger, seeders, reportNoSource() {}, keepView: (_, request) => sendQuery(peer, request) },
        running,
      );
      return { keep: () => refs.keep(view), stop: () => running.close() };
    },
    deleteImage: () => removeImage(deps, view.record.ref),
    hasChunks: () => view.manifest.packs.every((pack) => store.present(pack)),
  };
}

test('a deleted view stays until the last lazy file is released, whatever restarts meanwhile', async () => {
  const actions = fc.constantFrom('keep', 'release', 'restart host', 'restart seeder', 'evict', 'delete');
  const steps = fc.array(fc.tuple(actions, fc.constantFrom('a', 'b'), fc.constantFrom(0, 1000)), { maxLength: 12 });
  const property = fc.asyncProperty(steps, async (sequence) => {
    const world = await start();
    const hosts = { a: world.startHost('a'), b: world.startHost('b') };
    const refs: Record<'a' | 'b', SeederRef[]> = { a: [hosts.a.keep()], b: [] };
    const first = hosts.a.keep();
    expect(await first.isKept()).toBe(true);
    for (const [action, name, ms] of sequence) {
      if (action === 'keep') refs[name].push(hosts[name].keep());
      if (action === 'release') refs[name].pop()?.release();
      if (action === 'restart seeder') await world.restartSeeder();
      if (action === 'evict') await world.store.evict(0);
      if (action === 'delete') await world.deleteImage();
      if (action === 'restart host' && name === 'b' && refs.b.length > 0) {
        const stopped = hosts.b.stop();
        for (const ref of refs.b) ref.release();
        await stopped;
        hosts.b = world.startHost('b');
        refs.b = [hosts.b.keep()];
      }
      await world.clock.advance(ms);
      expect(world.hasChunks()).toBe(true);
    }
    await world.deleteImage();
    await world.clock.advance(5000);
    for (const ref of [first, ...refs.a]) ref.release();
    await world.clock.advance(5000);
    expect(world.hasChunks()).toBe(refs.b.length > 0);
    for (const ref of refs.b) ref.release();
    await world.clock.advance(5000);
    expect([world.hasChunks(), (await world.store.pins()).size]).toEqual([false, 0]);
  });
  await fc.assert(property, { numRuns: 40 });
});

test('a host that stops keeps its reference for a week, and the seeder warns of the deleted image', async () => {
  const world = await start();
  const host = world.startHost('a');
  const ref = host.keep();
  await ref.isKept();
  await world.deleteImage();
  await world.clock.advance(1.2 * DAY_MS);
  expect(world.warnings.all).toEqual([expect.stringMatching(`${sourceKey(1).ref}.*compute-1`)]);
  await host.stop();
  ref.release();
  await world.clock.advance(6.9 * DAY_MS);
  expect(world.hasChunks()).toBe(true);
  await world.clock.advance(2 * DAY_MS);
  expect([world.hasChunks(), world.warnings.all]).toEqual([false, []]);
});

test('a host learns that no seeder keeps its view, and asks again', async () => {
  const world = await start();
  await world.stopSeeder();
  const ref = world.startHost('a').keep();
  await world.clock.advance(2000);
  expect(await ref.isKept()).toBe(false);
  await world.restartSeeder();
  await world.clock.advance(2000);
  expect(await ref.isKept()).toBe(true);
});

test('a seeder promises only whole views whose record the host has read, and a limited number', async () => {
  const world = await start();
  const { record } = world.view;
  const image = await publish(world, 1, 'image');
  const guesses = [{ ...record, hash: sourceKey(2).hash }, { ...record, manifest: image.manifest.id }, image.record];
  for (const guess of guesses) expect(await world.sendQuery('a', claimOf(guess))).toBe(false);
  const answers: boolean[] = [];
  for (let n = 0; n <= 1024; n += 1) answers.push(await world.sendQuery(`clone ${n}`, {}, 'one machine'));
  expect([answers.indexOf(false), await world.sendQuery('honest')]).toEqual([1024, true]);

  const evicted = await start();
  await evicted.store.evict(0);
  expect(await evicted.sendQuery('a')).toBe(false);
});

test('a seeder that sends the files of Glance does not promise chunks that go with these files', async () => {
  const world = await start();
  const other = await publish(world, 2, 'view');
  world.store.isInForeignFile = (pack) => other.manifest.packs.includes(pack);
  expect([await world.sendQuery('a'), await world.sendQuery('a', claimOf(other.record))]).toEqual([true, false]);
});

test('a view in the file of the origin is copied once if it fits, and is promised only after that', async () => {
  const world = await start();
  const foreign = new Set(world.view.manifest.packs);
  const disk = Promise.withResolvers<void>();
  let copies = 0;
  world.store.isInForeignFile = (pack) => foreign.has(pack);
  world.store.copyFromForeignFile = async (pack) => {
    copies += 1;
    await disk.promise;
    foreign.delete(pack);
  };
  world.room.freeBytes = 1;
  expect([await world.sendQuery('a'), copies]).toEqual([false, 0]);
  world.room.freeBytes = Infinity;
  const early = Promise.all([world.sendQuery('a'), world.sendQuery('b')]);
  await expect.poll(() => copies).toBe(1);
  await world.clock.advance(4000);
  expect(await early).toEqual([false, false]);
  const later = world.sendQuery('a');
  disk.resolve();
  expect([await later, copies]).toEqual([true, world.view.manifest.packs.length]);
});

test('a host reports its view while no seeder keeps it, and a seeder that has lost it gets the reference soon', async () => {
  const { view, clock } = await start();
  const seeder = { hasView: true, hasReference: false };
  let reports = 0;
  const keepView = async (): Promise<boolean> => (seeder.hasReference = seeder.hasView);
  const reportNoSource = (): void => void (reports += 1);
  const lifecycle = createLifecycle();
  createSeederRefs({ clock, logger, seeders, keepView, reportNoSource }, lifecycle).keep(view);
  await clock.advance(60_000);
  expect([seeder.hasReference, reports]).toEqual([true, 0]);
  seeder.hasView = false;
  await clock.advance(20_000);
  expect(reports).toBeGreaterThan(0);
  await clock.advance(600_000);
  seeder.hasView = true;
  await clock.advance(20_000);
  expect(seeder.hasReference).toBe(true);
  await lifecycle.close();
});

test.for([
  [1, true],
  [2, true],
  [Infinity, false],
] as const)(
  'a host whose first %d requests fail learns within 2 s that its view is kept: %s',
  async ([count, isKept]) => {
    const { view, clock } = await start();
    let requests = 0;
    const keepView = async (): Promise<boolean> => {
      requests += 1;
      if (requests <= count) throw new Error('only members can ask for guest views');
      return true;
    };
    const lifecycle = createLifecycle();
    const answer = createSeederRefs({ clock, logger, seeders, keepView, reportNoSource() {} }, lifecycle)
      .keep(view)
      .isKept();
    await clock.advance(2000);
    expect(await answer).toBe(isKept);
    await lifecycle.close();
  },
);
