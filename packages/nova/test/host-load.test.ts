import { createVirtualClock, within } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { createHostLoad } from '../src/prepare/host-load.ts';

/** Starts concurrent requests that each take `workMs`. Resolves to the number that finish before their timeout. */
async function countInTime(requests: number, workMs: number): Promise<number> {
  const clock = createVirtualClock();
  const load = createHostLoad(10_000);
  const run = async (): Promise<void> => {
    using counted = load.enter();
    await within(clock, counted.timeoutMs, undefined, (options) => clock.sleep(workMs, options));
  };
  const results = Promise.allSettled(Array.from({ length: requests }, run));
  await clock.advance(workMs);
  expect((await results).length).toBe(requests);
  expect(load.enter().timeoutMs()).toBe(10_000);
  return (await results).filter(({ status }) => status === 'fulfilled').length;
}

test.for([1, 12, 75, 150])(
  'does not time out any of %i concurrent requests on a host that needs one second per request',
  async (requests) => {
    expect(await countInTime(requests, requests * 1000)).toBe(requests);
  },
);

test('still times out a hung step, even among 1000 concurrent requests', async () => {
  expect(await countInTime(1, 10_001)).toBe(0);
  expect(await countInTime(1000, 180_000)).toBe(0);
});
