import { abortable } from './concurrency.ts';
import type { AbortOptions } from './concurrency.ts';

/** The time is an argument, so that tests can use a virtual clock. */
export interface Clock {
  /** Monotonic milliseconds with fractions. The start value is arbitrary. */
  now(): number;
  /** Unix milliseconds, for records that other machines read. May jump. */
  wallMs(): number;
  /** CPU time of this thread, in milliseconds. A virtual clock returns 0, so the speed of the machine has no effect. */
  cpuMs(): number;
  /** Resolves after `ms`: immediately for 0 or less, never for Infinity. Rejects with the signal's reason. */
  sleep(ms: number, options?: AbortOptions): Promise<void>;
  /**
   * Calls `callback` once after `ms`. The returned function cancels it. Unlike `sleep`, this timer keeps the process
   * alive only with `keepsAlive`.
   */
  after(ms: number, callback: () => void, options?: { readonly keepsAlive: boolean }): () => void;
}

/** Maximum delay of `setTimeout`. Longer ones would end immediately. */
const MAX_TIMER_MS = 2 ** 31 - 1;

/** A timer without a maximum. It is never early. */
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

/** A timer for a state machine that returns the time of its next decision. */
export interface Alarm {
  /** Replaces the time of the next call, in milliseconds of `Clock.now`. Undefined cancels it. */
  set(atMs: number | undefined): void;
}

/** `ring` receives the number of milliseconds by which it is late. */
export function createAlarm(clock: Clock, ring: (lateMs: number) => void): Alarm {
  let dueMs: number | undefined;
  let cancel = (): void => {};
  return {
    set(atMs) {
      if (atMs === dueMs) return;
      cancel();
      dueMs = atMs;
      if (atMs === undefined) return;
      // At least 1 ms: a timer may fire slightly early, and would be set again forever.
      cancel = clock.after(Math.max(1, atMs - clock.now()), () => {
        dueMs = undefined;
        ring(clock.now() - atMs);
      });
    },
  };
}
