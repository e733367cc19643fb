import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { createAlarm, systemClock } from '../src/clock.ts';
import { createVirtualClock } from '../src/virtual-clock.ts';

// Fake timers let these tests simulate weeks instantly.
const DAY_MS = 86_400_000;

describe('systemClock timers', () => {
  beforeEach(() => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance', 'Date'] });
  });
  afterEach(() => {
    vi.useRealTimers();
  });

  test('resolves sleep() after the delay and not before', async () => {
    let isAwake = false;
    const sleep = systemClock.sleep(200).then(() => (isAwake = true));
    await vi.advanceTimersByTimeAsync(199);
    expect(isAwake).toBe(false);
    await vi.advanceTimersByTimeAsync(1);
    expect(isAwake).toBe(true);
    await sleep;
  });

  test('rounds a fractional delay up to the next millisecond', async () => {
    let calls = 0;
    systemClock.after(1.2, () => (calls += 1));
    await vi.advanceTimersByTimeAsync(1);
    expect(calls).toBe(0);
    await vi.advanceTimersByTimeAsync(1);
    expect(calls).toBe(1);
  });

  test('sleeps for longer than the maximum setTimeout delay', async () => {
    let isAwake = false;
    const sleep = systemClock.sleep(60 * DAY_MS).then(() => (isAwake = true));
    await vi.advanceTimersByTimeAsync(60 * DAY_MS - 1);
    expect(isAwake).toBe(false);
    await vi.advanceTimersByTimeAsync(1);
    await sleep;
    expect(isAwake).toBe(true);
  });

  test('sleeps indefinitely for a delay of Infinity until the signal is aborted', async () => {
    const controller = new AbortController();
    const sleep = systemClock.sleep(Infinity, { signal: controller.signal });
    const settled = vi.fn<() => void>();
    const watched = sleep.then(settled, settled);
    await vi.advanceTimersByTimeAsync(100 * DAY_MS);
    expect(settled).not.toHaveBeenCalled();
    controller.abort(new Error('enough'));
    await expect(sleep).rejects.toThrow('enough');
    await watched;
    expect(vi.getTimerCount()).toBe(0);
  });

  test('rejects sleep() immediately if the signal is already aborted', async () => {
    await expect(systemClock.sleep(1000, { signal: AbortSignal.abort(new Error('late')) })).rejects.toThrow('late');
    expect(vi.getTimerCount()).toBe(0);
  });

  test('does not fire a canceled timer', async () => {
    let calls = 0;
    const cancel = systemClock.after(10, () => (calls += 1));
    systemClock.after(10, () => (calls += 10));
    cancel();
    cancel();
    await vi.advanceTimersByTimeAsync(10);
    expect(calls).toBe(10);
  });
});

describe('systemClock with real timers', () => {
  test('provides monotonic time and the current wall-clock time', () => {
    const first = systemClock.now();
    expect(systemClock.now()).toBeGreaterThanOrEqual(first);
    const before = Date.now();
    const wallMs = systemClock.wallMs();
    expect(wallMs).toBeGreaterThanOrEqual(before - 1);
    expect(wallMs).toBeLessThanOrEqual(Date.now() + 1);
  });

  test('removes its abort listener when sleep() finishes', async () => {
    const controller = new AbortController();
    const removed = vi.spyOn(controller.signal, 'removeEventListener');
    await systemClock.sleep(0, { signal: controller.signal });
    expect(removed).toHaveBeenCalledTimes(1);
  });

  test('does not keep the process alive for an after() timer', () => {
    const before = process.getActiveResourcesInfo().filter((kind) => kind === 'Timeout').length;
    const cancel = systemClock.after(60_000, () => {});
    expect(process.getActiveResourcesInfo().filter((kind) => kind === 'Timeout').length).toBe(before);
    cancel();
  });
});

test('fires an alarm once at the most recently set time, unless it is canceled', async () => {
  const clock = createVirtualClock();
  const rings: { atMs: number; lateMs: number }[] = [];
  const alarm = createAlarm(clock, (lateMs) => rings.push({ atMs: clock.now(), lateMs }));
  for (const times of [[10, 30], [30], [250, undefined]]) {
    for (const atMs of times) alarm.set(atMs);
    await clock.advance(100);
  }
  expect(rings).toEqual([
    { atMs: 30, lateMs: 0 },
    { atMs: 101, lateMs: 71 },
  ]);
});
