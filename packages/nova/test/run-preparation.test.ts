import { createVirtualClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { planMsFor, searchInTime } from '../src/prepare/run-preparation.ts';

test.each([
  { stallMs: 30_000, searchMs: 10_000, searches: 1 },
  { stallMs: 120_000, searchMs: 1000, searches: 1 },
  { stallMs: 120_000, searchMs: 10_000, searches: 4 },
])('a search without a result is repeated only if it timed out and the plan has time: %j', async (given) => {
  const clock = createVirtualClock();
  let [nowMs, searches] = [0, 0];
  await searchInTime({ clock: { ...clock, now: () => nowMs }, planMs: planMsFor(given) }, async () => {
    nowMs += given.searchMs;
    searches += 1;
  });
  expect(searches).toBe(given.searches);
});
