import type { Clock } from './clock.ts';
import { abortable } from './concurrency.ts';

export interface VirtualClock extends Clock {
  /**
   * Advances the clock by `ms`, and runs the timers that fall due in order. Pending promise callbacks run before,
   * between and after the timers.
   */
  advance(ms: number): Promise<void>;
  /** Number of pending timers. */
  readonly pending: number;
}

interface Timer {
  readonly at: number;
  readonly order: number;
  readonly run: () => void;
}

/**
 * Creates a test clock that only moves on `advance`. `startWallMs` defaults to a constant, so recorded traces are
 * stable.
 */
export function createVirtualClock(startWallMs: number = 1_750_000_000_000): VirtualClock {
  let nowMs = 0;
  let order = 0;
  /** Sorted in descending order, so the next timer to fire is last. */
  const timers: Timer[] = [];
  /** Returns the timer's index, or the index at which to insert it. */
  const placeOf = (timer: Timer): number => {
    let low = 0;
    let high = timers.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      const other = timers[middle] as Timer;
      if (other.at > timer.at || (other.at === timer.at && other.order > timer.order)) low = middle + 1;
      else high = middle;
    }
    return low;
  };
  const schedule = (ms: number, run: () => void): (() => void) => {
    const timer: Timer = { at: nowMs + (ms > 0 ? ms : 0), order: order++, run };
    timers.splice(placeOf(timer), 0, timer);
    return () => {
      const index = placeOf(timer);
      if (timers[index] === timer) timers.splice(index, 1);
    };
  };
  return {
    now: () => nowMs,
    wallMs: () => startWallMs + nowMs,
    cpuMs: () => 0,
    after: schedule,
    sleep: (ms, { signal } = {}) => abortable(signal, (wake) => schedule(ms, wake)),
    async advance(ms) {
      const limit = nowMs + ms;
      await settle();
      for (let due = timers.at(-1); due && due.at <= limit; due = timers.at(-1)) {
        timers.pop();
        nowMs = Math.max(nowMs, due.at);
        due.run();
        await settle();
      }
      nowMs = Math.max(nowMs, limit); // another call may have advanced further
    },
    get pending() {
      return timers.length;
    },
  };
}

/** Waits for one event loop iteration, so that all pending promise callbacks run. */
function settle(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}
