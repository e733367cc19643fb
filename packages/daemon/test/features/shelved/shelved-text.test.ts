import { expect, test } from 'vitest';
import { shelvedText } from '../../../src/features/shelved/shelved-text.ts';
import { forecastOf } from '../../support/forecasts.ts';

const DAY_MS = 86_400_000;
const ready = forecastOf();

test('lists the snapshots that are not ready, followed by the fix for each reason', () => {
  const snapshots = [
    ready,
    forecastOf({ reason: 'replication-failed', detail: 'its disk is failing' }, { name: 'db-shelved', ageMs: 300_000 }),
    forecastOf({ reason: 'old' }, { name: 'lab-shelved', ageMs: 90 * DAY_MS, isRecent: false }),
  ];
  expect(shelvedText(snapshots, { listsAll: false })).toMatchInlineSnapshot(`
    "name         id                                    age      state               from store  detail
    lab-shelved  6f1c2a4e-0000-4000-8000-000000000000  90 days  old                   20.0 GiB
    db-shelved   6f1c2a4e-0000-4000-8000-000000000000    5 min  replication-failed    20.0 GiB  its disk is failing

    1 of 3 snapshots can be unshelved without reading from the Glance store.
    1 replication-failed (20.0 GiB): A host cannot finish downloading its replica. Cause: its disk is
    failing.
      Find the host with "quarry pin", then run "quarry doctor" on it.
    1 old (20.0 GiB): No new replicas are created for snapshots older than pins.recentMs.
      If you expect the instance to be unshelved, run "quarry prefetch IMAGE --hosts HOST"."
  `);
});

test('lists ready snapshots only on request', () => {
  expect(shelvedText([ready], { listsAll: false })).toBe(
    '1 of 1 snapshot can be unshelved without reading from the Glance store.',
  );
  expect(shelvedText([ready], { listsAll: true })).toMatch(/^web-shelved +6f1c2a4e\S+ +9 h +ready +0 B$/m);
});

test('a long snapshot name does not widen the table beyond 100 columns', () => {
  const lines = shelvedText([forecastOf(undefined, { name: 'x'.repeat(255) })], { listsAll: true }).split('\n');
  for (const line of lines) expect(line.length).toBeLessThanOrEqual(100);
});
