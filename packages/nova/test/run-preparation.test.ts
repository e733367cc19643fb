import { createVirtualClock, type Abortable } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { planMsFor, runPreparation, searchInTime, type RunOptions } from '../src/prepare/run-preparation.ts';

test.each([
  { stallMs: 30_000, searchMs: 10_000, searches: 1 },
  { stallMs: 120_000, searchMs: 1000, searches: 1 },
  { stallMs: 120_000, searchMs: 10_000, searches: 4 },
])('retries a raw image search only if it timed out and the planning step has time left: %j', async (given) => {
  const clock = createVirtualClock();
  let [nowMs, searches] = [0, 0];
  await searchInTime({ clock: { ...clock, now: () => nowMs }, planMs: planMsFor(given) }, async () => {
    nowMs += given.searchMs;
    searches += 1;
  });
  expect(searches).toBe(given.searches);
});

test.for([false, true])(
  'aborts a two-hour preparation only if the cache becomes unavailable (unavailable: %s)',
  async (isLost) => {
    const clock = createVirtualClock();
    const { signal } = new AbortController();
    const deps = { clock, planMs: 60_000, cacheLoss: () => (isLost ? AbortSignal.abort() : signal) };
    const work = { place: (options: Abortable) => clock.sleep(7_200_000, options), onFailed() {} };
    const running = runPreparation(deps, { signal } as RunOptions, work);
    await clock.advance(7_200_000);
    expect(await running).toBe(!isLost);
  },
);
