import { abortable } from './concurrency.ts';
import type { AbortOptions } from './concurrency.ts';

/** A source of time and timers. It is injected so that tests can substitute a virtual clock. */
export interface Clock {
  /** Monotonic time in fractional milliseconds, from an arbitrary origin. */
  now(): number;
  /** Unix time in milliseconds, for timestamps that other machines read. Can jump. */
  wallMs(): number;
  /** This thread's CPU time in milliseconds. A virtual clock returns 0, so that machine speed does not affect tests. */
  cpuMs(): number;
  /**
   * Resolves after `ms`: immediately for 0 or less, and never for Infinity. Rejects with the signal's reason on abort.
   */
  sleep(ms: number, options?: AbortOptions): Promise<void>;
  /**
   * Calls `callback` once after `ms`, and returns a function that cancels the timer. Unlike `sleep`, the timer keeps
   * the process alive only if `keepsAlive` is set.
   */
  after(ms: number, callback: () => void, options?: { readonly keepsAlive: boolean }): () => void;
}

/** The maximum delay that `setTimeout` supports. Longer timers would fire immediately. */
const MAX_TIMER_MS = 2 ** 31 - 1;

/** Starts a timer that supports any delay and does not fire early. */
function startTimer(ms: number, keepsAlive: boolean, callback: () => void): () => void {
  const endMs = performance.now() + ms;
  let timer: NodeJS.Timeout;
  const arm = (): void => {
    const leftMs = endMs - performance.now();
    timer = setTimeout(leftMs > MAX_TIMER_MS ? arm : callback, Math.min(MAX_TIMER_MS, Math.max(0, Math.ceil(leftMs))));
    if (!keepsAlive) timer.unref();
  };
  arm();
  return () => clearTimeout(timer);
}

export const systemClock: Clock = {
  now: () => performance.now(),
  wallMs: () => Date.now(),
  cpuMs() {
    const { user, system } = process.threadCpuUsage();
    return (user + system) / 1000;
  },
  sleep: (ms, { signal } = {}) => abortable(signal, (wake) => startTimer(ms, true, wake)),
  after: (ms, callback, options) => startTimer(ms, options?.keepsAlive ?? false, callback),
};

/** A reschedulable timer, for state machines that report when they next need to run. */
export interface Alarm {
  /** Reschedules the alarm for a `Clock.now` time, or cancels it if `atMs` is undefined. */
  set(atMs: number | undefined): void;
}

/** Creates an alarm that calls `ring` with the number of milliseconds by which it fired late. */
export function createAlarm(clock: Clock, ring: (lateMs: number) => void): Alarm {
  let dueMs: number | undefined;
  let cancel = (): void => {};
  return {
    set(atMs) {
      if (atMs === dueMs) return;
      cancel();
      dueMs = atMs;
      if (atMs === undefined) return;
      // Wait at least 1 ms. Otherwise, a timer that fires slightly early could be rescheduled in an endless loop.
      cancel = clock.after(Math.max(1, atMs - clock.now()), () => {
        dueMs = undefined;
        ring(clock.now() - atMs);
      });
    },
  };
}
