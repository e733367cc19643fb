import { createVirtualClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { createHostLoad, idleShare } from '../src/host-load.ts';

test('the idle share counts the time between two measurements, without that of guests', () => {
  const before = 'cpu  100 0 50 800 50 0 0 0 90 0\ncpu0 1 2 3';
  expect(idleShare(before, 'cpu  150 0 75 815 60 0 0 0 140 0\ncpu0 1 2 3')).toBe(0.25);
  expect(idleShare(before, before)).toBe(1);
  expect(idleShare('', '')).toBe(1);
});

test('a host counts as idle until it was measured twice', async () => {
  const load = createHostLoad({ clock: createVirtualClock() });
  expect(await load.isBusy()).toBe(false);
});
