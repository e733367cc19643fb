// Tests the load that lease renewals from many hosts put on Glance.
import { expect, test } from 'vitest';
import { parsePolicy } from '../../src/index.ts';
import { startGlanceSeeder } from './watching-seeder.ts';

const policy = parsePolicy({ rule: [{ name: 'all', action: 'on-request' }] }, 'policy.toml');
const PROVEN = { isProven: true };

test.for([
  { everyMs: 0, pauseMs: 0, maxPresences: 11 },
  { everyMs: 0, pauseMs: 5000, maxPresences: 110 },
  { everyMs: 3_600_000, pauseMs: 0, maxPresences: 11 },
  { everyMs: 600_000, pauseMs: 0, maxPresences: 10 },
])('100 hosts with 3,000 snapshots cost at most one list and few questions: %o', async (row) => {
  const { everyMs, pauseMs, maxPresences } = row;
  const { glance, watcher, clock } = await startGlanceSeeder(() => ({ policy, everyMs }));
  const keys = Array.from({ length: 3000 }, () => glance.add(new Uint8Array(1)));
  const deleted = keys.filter((_, index) => index % 300 === 0);
  for (const { ref } of deleted) glance.remove(ref);
  if (everyMs > 0) await watcher.passNow();
  glance.use.lists = 0;
  for (let host = 0; host < 100; host += 1) {
    for (const key of keys.slice(30 * host, 30 * host + 60)) watcher.answerLease?.(key, PROVEN);
    await clock.advance(pauseMs);
  }
  await clock.advance(5000);
  const { renewed, ...others } = Object.groupBy(keys, (key) => watcher.answerLease?.(key, PROVEN) ?? 'unknown');
  expect([renewed?.length, others]).toEqual([2990, { refused: deleted }]);
  expect(glance.use.lists).toBe(everyMs === 600_000 ? 0 : 1);
  expect(glance.use.presences).toBeLessThanOrEqual(maxPresences);
});

test('the lease of an offer makes the seeder drop a deleted image, and no living one', async () => {
  const { glance, watcher, clock, tombstoned } = await startGlanceSeeder(() => ({ policy }));
  const living = glance.add(new Uint8Array(1));
  const deleted = glance.add(new Uint8Array(2));
  await watcher.passNow();
  glance.remove(deleted.ref);
  for (const key of [living, deleted, { ...living, hash: deleted.hash }])
    expect(watcher.answerLease?.(key, { isProven: false })).toBe('unknown');
  await clock.advance(1000);
  expect([tombstoned, watcher.table.images().length]).toEqual([[deleted.ref], 1]);
});

test('if a new image has the id of a deleted one, only the old content is refused', async () => {
  const { glance, watcher, clock, tombstoned } = await startGlanceSeeder();
  const current = glance.add(new Uint8Array(1));
  const old = { ...glance.add(new Uint8Array(2)), ref: current.ref };
  const request = () => [old, current].map((key) => watcher.answerLease?.(key, PROVEN));
  expect(request()).toEqual(['pending', 'pending']);
  await clock.advance(1000);
  expect([request(), tombstoned]).toEqual([['refused', 'renewed'], []]);
});
