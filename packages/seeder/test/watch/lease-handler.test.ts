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
])('renews leases for 100 hosts and 3,000 snapshots with at most one listing and few lookups: %o', async (row) => {
  const { everyMs, pauseMs, maxPresences } = row;
  const { glance, watcher, clock } = await startGlanceSeeder(() => ({ policy, everyMs }));
  const keys = Array.from({ length: 3000 }, () => glance.add(new Uint8Array(1)));
  const deleted = keys.filter((_, index) => index % 300 === 0);
  for (const { ref } of deleted) glance.remove(ref);
  if (everyMs > 0) await watcher.pollNow();
  glance.use.lists = 0;
  for (let host = 0; host < 100; host += 1) {
    for (const key of keys.slice(30 * host, 30 * host + 60)) watcher.handleLease?.(key, PROVEN);
    await clock.advance(pauseMs);
  }
  await clock.advance(5000);
  const { renewed, ...others } = Object.groupBy(keys, (key) => watcher.handleLease?.(key, PROVEN) ?? 'unknown');
  expect([renewed?.length, others]).toEqual([2990, { refused: deleted }]);
  expect(glance.use.lists).toBe(everyMs === 600_000 ? 0 : 1);
  expect(glance.use.presences).toBeLessThanOrEqual(maxPresences);
});

test('drops a deleted image, but not an existing one, when a host without the secret tries to renew its lease', async () => {
  const { glance, watcher, clock, tombstoned } = await startGlanceSeeder(() => ({ policy }));
  const living = glance.add(new Uint8Array(1));
  const deleted = glance.add(new Uint8Array(2));
  await watcher.pollNow();
  glance.remove(deleted.ref);
  for (const key of [living, deleted, { ...living, hash: deleted.hash }])
    expect(watcher.handleLease?.(key, { isProven: false })).toBe('unknown');
  await clock.advance(1000);
  expect([tombstoned, watcher.table.images().length]).toEqual([[deleted.ref], 1]);
});

test('refuses only the lease for the old content if a new image reuses the ID of a deleted one', async () => {
  const { glance, watcher, clock, tombstoned } = await startGlanceSeeder();
  const current = glance.add(new Uint8Array(1));
  const old = { ...glance.add(new Uint8Array(2)), ref: current.ref };
  const request = () => [old, current].map((key) => watcher.handleLease?.(key, PROVEN));
  expect(request()).toEqual(['pending', 'pending']);
  await clock.advance(1000);
  expect([request(), tombstoned]).toEqual([['refused', 'renewed'], []]);
});
