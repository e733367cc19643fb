import { createVirtualClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { reuseResult } from '../../../src/features/pins/reuse-result.ts';

test.each([10, 400, 2500, 9000])(
  'a query that takes %i ms runs at most once a minute or a twentieth of the time, however often it is called',
  async (workMs) => {
    const clock = createVirtualClock();
    const beganAtMs: number[] = [];
    const read = reuseResult(clock, async () => {
      beganAtMs.push(clock.now());
      await clock.sleep(workMs);
    });
    const periodMs = workMs + Math.min(60_000, 20 * workMs);
    for (let step = 0; step < 50; step += 1) {
      for (let caller = 0; caller < 3; caller += 1) void read();
      await clock.advance(periodMs / 10);
    }
    const gaps = beganAtMs.slice(1).map((atMs, index) => atMs - (beganAtMs[index] ?? 0));
    expect(gaps.length).toBeGreaterThanOrEqual(3);
    expect(Math.min(...gaps)).toBeGreaterThanOrEqual(periodMs);
  },
);

test('a failed query is repeated on the next call', async () => {
  let calls = 0;
  const read = reuseResult(createVirtualClock(), async () => {
    calls += 1;
    if (calls === 1) throw new Error('no response');
    return calls;
  });
  await expect(read()).rejects.toThrow('no response');
  expect(await read()).toBe(2);
});
