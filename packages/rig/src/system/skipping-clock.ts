import { abortable, systemClock, type Clock } from '@quarry/runtime';

/** A clock that runs in real time, so that sockets and disks work as usual, and that can also skip ahead. */
export interface SkippingClock extends Clock {
  /** Moves the time forward at once, as after a suspend. Each timer that falls due fires once. */
  skip(ms: number): void;
}

/** Shorter timers poll or batch. They fire soon enough in real time. */
const MIN_SKIPPED_MS = 1000;
/** A skip fires no timer younger than this in real time, because it may be the timeout of a call in progress. */
const MIN_AGE_MS = 500;

/** `dateShiftMs` moves only the date, in either direction. */
export function createSkippingClock(dateShiftMs = 0): SkippingClock {
  let aheadMs = 0;
  const now = (): number => systemClock.now() + aheadMs;
  const rearms = new Set<() => void>();
  const after: Clock['after'] = (ms, callback, options) => {
    if (ms < MIN_SKIPPED_MS || ms === Infinity) return systemClock.after(ms, callback, options);
    const dueMs = now() + ms;
    const ripeMs = systemClock.now() + MIN_AGE_MS;
    const fire = (): void => {
      rearms.delete(rearm);
      callback();
    };
    let cancel = systemClock.after(ms, fire, options);
    const rearm = (): void => {
      cancel();
      cancel = systemClock.after(Math.max(dueMs - now(), ripeMs - systemClock.now()), fire, options);
    };
    rearms.add(rearm);
    return () => {
      rearms.delete(rearm);
      cancel();
    };
  };
  return {
    now,
    wallMs: () => systemClock.wallMs() + dateShiftMs + aheadMs,
    cpuMs: () => 0,
    after,
    sleep: (ms, { signal } = {}) => abortable(signal, (wake) => after(ms, wake, { keepsAlive: true })),
    skip(ms) {
      aheadMs += ms;
      for (const rearm of rearms) rearm();
    },
  };
}
