import type { Clock } from './clock.ts';
import { abortable } from './concurrency.ts';

export interface VirtualClock extends Clock {
  /**
   * Advances the time by `ms` and runs all timers in order. Promises that are ready settle before, between and after
   * them.
   */
  advance(ms: number): Promise<void>;
  /** Number of waiting timers. */
  readonly pending: number;
}

interface Timer {
  readonly at: number;
  readonly order: number;
  readonly run: () => void;
}

/**
 * A clock for tests, which moves only with `advance`. `startWallMs` is constant, so that recorded traces do not change.
 */
export function createVirtualClock(startWallMs: number = 1_750_000_000_000): VirtualClock {
  let nowMs = 0;
  let order = 0;
  const timers = new Set<Timer>();
  const schedule = (ms: number, run: () => void): (() => void) => {
    const timer: Timer = { at: nowMs + (ms > 0 ? ms : 0), order: order++, run };
    timers.add(timer);
    return () => void timers.delete(timer);
  };
  const nextDue = (limit: number): Timer | undefined => {
    let first: Timer | undefined;
    for (const timer of timers) {
      if (timer.at > limit) continue;
      if (!first || timer.at < first.at || (timer.at === first.at && timer.order < first.order)) first = timer;
    }
    return first;
  };
  return {
    now: () => nowMs,
    wallMs: () => startWallMs + nowMs,
    after: schedule,
    sleep: (ms, { signal } = {}) => abortable(signal, (wake) => schedule(ms, wake)),
    async advance(ms) {
      const limit = nowMs + ms;
      await settle();
      for (let due = nextDue(limit); due; due = nextDue(limit)) {
        timers.delete(due);
        nowMs = Math.max(nowMs, due.at);
        due.run();
        await settle();
      }
      nowMs = Math.max(nowMs, limit); // two calls may run at the same time
    },
    get pending() {
      return timers.size;
    },
  };
}

/** Waits for one turn of the event loop, in which all ready promises settle. */
function settle(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}
