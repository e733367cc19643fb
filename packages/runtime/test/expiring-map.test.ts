import { expect, test } from 'vitest';
import { createExpiringMap } from '../src/expiring-map.ts';
import { createVirtualClock } from '../src/virtual-clock.ts';

test('expires an entry a fixed time after it was last set', async () => {
  const clock = createVirtualClock();
  const map = createExpiringMap<string, number>(clock, { keepMs: 100, maxWeight: 10 });
  map.set('a', 1);
  map.set('b', 2);
  await clock.advance(60);
  map.set('a', 3);
  await clock.advance(60);
  expect([map.get('a'), map.get('b')]).toEqual([3, undefined]);
  await clock.advance(60);
  expect(map.values()).toEqual([]);
});

test('evicts the oldest entries when the map is full, and cancels their timers', () => {
  const clock = createVirtualClock();
  const map = createExpiringMap<number, number>(clock, { keepMs: 100, maxWeight: 10 });
  for (const weight of [3, 4, 2, 5]) map.set(weight, weight, weight);
  expect([map.values(), clock.pending]).toEqual([[2, 5], 2]);
  map.clear();
  expect([map.values(), clock.pending]).toEqual([[], 0]);
});
