import type { ImageRecord } from '@quarry/content';
import type { SignRequest } from '@quarry/download';
import { expect, test } from 'vitest';
import type { Purge } from '../../src/watch-state.ts';
import { diskChunks } from '../signing/offering.ts';
import { idle, startGlanceSeeder } from './watching-seeder.ts';

const diskOf = (seed: number): Buffer => Buffer.concat(diskChunks(4, seed));

async function start() {
  let purge: Purge | undefined;
  const seeder = await startGlanceSeeder(() => ({
    findPurge: (_, sinceMs) => (purge && purge.atMs >= sinceMs ? purge : undefined),
  }));
  const { glance, watcher, clock } = seeder;
  return {
    ...seeder,
    add: (seed: number, visibility: string) =>
      glance.add(diskOf(seed), { name: 'vm-shelved', visibility, created_at: new Date(clock.wallMs()).toISOString() }),
    purge: async (isNamed: boolean, atMs?: number): Promise<void> => {
      await clock.advance(1000);
      purge = { atMs: atMs ?? clock.wallMs(), isNamed };
      watcher.applyPurges();
    },
    poll: async (): Promise<void> => {
      await watcher.pollNow({ retriesFailed: true });
      await idle(watcher);
    },
  };
}

test('reads images that are created after a purge, but not those that existed before', async () => {
  const { glance, clock, add, purge, poll } = await start();
  add(1, 'public');
  add(2, 'private');
  await purge(false);
  const later = add(3, 'public');
  await poll();
  await clock.advance(86_400_000);
  await poll();
  expect(glance.use.opened).toEqual([later.ref]);
});

test('does not sign an image that is purged while it is being read', async () => {
  const { glance, watcher, catalog, add, purge } = await start();
  const { ref } = add(1, 'public');
  const released = Promise.withResolvers<void>();
  glance.faults.readWaitsFor = released.promise;
  await watcher.pollNow();
  await expect.poll(() => glance.use.opened).toEqual([ref]);
  await purge(true);
  released.resolve();
  await idle(watcher);
  expect([await catalog.findRecords(ref), watcher.table.find(ref)?.stage]).toEqual([[], 'skipped']);
});

test('makes hosts delete a snapshot that it signed before it learned of an earlier purge', async () => {
  const { watcher, catalog, clock, tombstoned, add, purge, poll, ask } = await start();
  const key = add(1, 'private');
  await clock.advance(5000);
  const issuedAtMs = clock.wallMs();
  await clock.advance(5000);
  await poll();
  await ask({ kind: 'await', key });
  await idle(watcher);
  expect(await catalog.findRecords(key.ref)).toHaveLength(1);
  await purge(true, issuedAtMs);
  await expect.poll(() => catalog.findRecords(key.ref)).toEqual([]);
  expect([tombstoned, watcher.handleLease?.(key, { isProven: true })]).toEqual([[key.ref], 'purged']);
});

type Case = readonly [string, string, boolean, Omit<SignRequest, 'key'>, boolean];
const NOVA = { kind: 'await', canReadOrigin: true } as const;

test.each<Case>([
  ['Nova', 'private', true, NOVA, false],
  ['Nova', 'private', false, NOVA, true],
  ['Nova', 'public', true, NOVA, true],
  ['a prefetch', 'private', true, { kind: 'await', isPrefetch: true }, true],
  ['a lazy file', 'private', true, { kind: 'refill' }, true],
  ['a pin', 'private', false, { kind: 'refill', isPrefetch: true }, false],
  ['replica placement', 'private', false, { kind: 'replica' }, false],
  ['another seeder', 'private', false, { kind: 'adopt' }, false],
  ['a shelve', 'private', false, { kind: 'base' }, false],
  ['an offer', 'private', false, { kind: 'offer', offer: {} as ImageRecord }, false],
])('a request from %s for a %s image (named in the purge: %s)', async (_, visibility, isNamed, request, restores) => {
  const { ask, add, purge, poll } = await start();
  const key = add(1, visibility);
  await purge(isNamed);
  await poll();
  const { reason, state } = await ask({ ...request, key });
  expect(reason.includes('purged')).toBe(!restores);
  expect(state === 'gone').toBe(request.kind === 'offer');
});
