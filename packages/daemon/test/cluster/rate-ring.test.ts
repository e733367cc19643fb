import { createVirtualClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { createRateRing } from '../../src/cluster/transfer-rates.ts';

function start(seconds = 10) {
  const clock = createVirtualClock();
  let bytes = 0;
  const ring = createRateRing(clock, () => ({ bytes }), { seconds });
  return { clock, ring, count: (more: number) => void (bytes += more) };
}

test('each second has what was counted in it', async () => {
  const { clock, ring, count } = start();
  for (const bytes of [5, 0, 7]) {
    count(bytes);
    await clock.advance(1000);
  }
  expect([ring.rate('bytes', 1), ring.rate('bytes', 3)]).toEqual([7, 4]);
  expect(ring.rate('bytes', 2)).toBe(3.5);
});

test('the oldest seconds go, and of a time that was not known there is nothing', async () => {
  const { clock, ring, count } = start(4);
  expect(ring.rate('bytes')).toBe(0);
  for (let second = 1; second <= 6; second += 1) {
    count(second);
    await clock.advance(1000);
  }
  expect(ring.rate('bytes', 10)).toBe((3 + 4 + 5 + 6) / 4);
});

test('after it is stopped nothing is looked at', async () => {
  const { clock, ring, count } = start();
  await clock.advance(1000);
  ring.stop();
  count(100);
  await clock.advance(5000);
  expect(ring.rate('bytes')).toBe(0);
});
