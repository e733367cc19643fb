import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { createSkippingClock } from '../src/system/skipping-clock.ts';

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

test('a skip fires the timers that fall due, shortens the others, and leaves canceled ones alone', () => {
  const clock = createSkippingClock();
  const fired: string[] = [];
  const [startMs, startWallMs] = [clock.now(), clock.wallMs()];
  clock.after(60_000, () => fired.push('due'));
  clock.after(70_000, () => fired.push('later'));
  clock.after(5000, () => fired.push('canceled'))();
  vi.advanceTimersByTime(1000);
  clock.skip(60_000);
  expect([clock.now() - startMs, clock.wallMs() - startWallMs]).toEqual([61_000, 61_000]);
  vi.advanceTimersByTime(8999);
  expect(fired).toEqual(['due']);
  vi.advanceTimersByTime(1);
  expect(fired).toEqual(['due', 'later']);
});

test('a skip leaves a call that has just started some real time before its timeout', () => {
  const clock = createSkippingClock();
  const timeout = vi.fn<() => void>();
  clock.after(10_000, timeout);
  clock.skip(60_000);
  vi.advanceTimersByTime(499);
  expect(timeout).not.toHaveBeenCalled();
  vi.advanceTimersByTime(1);
  expect(timeout).toHaveBeenCalledOnce();
});
