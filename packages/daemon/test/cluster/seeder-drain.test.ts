import { createVirtualClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { createSeederDrain } from '../../src/cluster/seeder-drain.ts';

/**
 * Runs a drain to completion. `segmentsAt` returns the number of segments that the tracker reports as at risk at a
 * given time, or undefined if the tracker is unreachable.
 */
async function drained(segmentsAt: (nowMs: number) => number | undefined) {
  const clock = createVirtualClock();
  const drain = createSeederDrain({
    clock,
    async atRisk() {
      const segments = segmentsAt(clock.now());
      if (segments === undefined) throw new Error('no tracker');
      return { segments, needers: [] };
    },
  });
  const leaving = drain.run({ timeoutMs: 30_000, signal: new AbortController().signal });
  await clock.advance(60_000);
  return await leaving;
}

test('a draining seeder stops as soon as no segment is at risk', async () => {
  expect(await drained(() => 0)).toMatchObject({ mayLeave: true, waitedMs: 0 });
  expect(await drained((nowMs) => (nowMs < 5000 ? 7 : 0))).toMatchObject({ mayLeave: true, waitedMs: 5000 });
});

test('a draining seeder waits until its timeout while segments are at risk or no tracker responds', async () => {
  expect(await drained(() => 7)).toMatchObject({ mayLeave: false, waitedMs: 30_000, unsafeSegments: 7 });
  expect(await drained(() => undefined)).toMatchObject({ mayLeave: false, waitedMs: 30_000 });
});
