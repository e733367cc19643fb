import { createVirtualClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { createRateRing } from '../../src/cluster/transfer-rates.ts';

function start(seconds = 10) {
  const clock = createVirtualClock();
  let bytes = 0;
  const ring = createRateRing(clock, () => ({ bytes }), { seconds });
  return { clock, ring, count: (more: number) => void (bytes += more) };
}

test('the rate ring averages the bytes counted in the most recent seconds', async () => {
  const { clock, ring, count } = start();
  for (const bytes of [5, 0, 7]) {
    count(bytes);
    await clock.advance(1000);
  }
  expect([ring.rate('bytes', 1), ring.rate('bytes', 3)]).toEqual([7, 4]);
  expect(ring.rate('bytes', 2)).toBe(3.5);
});

test('the rate ring drops its oldest samples, and averages only over the seconds that it holds', async () => {
  const { clock, ring, count } = start(4);
  expect(ring.rate('bytes')).toBe(0);
  for (let second = 1; second <= 6; second += 1) {
    count(second);
    await clock.advance(1000);
  }
  expect(ring.rate('bytes', 10)).toBe((3 + 4 + 5 + 6) / 4);
});

test('the rate ring takes no samples after it is stopped', async () => {
  const { clock, ring, count } = start();
  await clock.advance(1000);
  ring.stop();
  count(100);
  await clock.advance(5000);
  expect(ring.rate('bytes')).toBe(0);
});
