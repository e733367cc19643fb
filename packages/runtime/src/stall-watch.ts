import type { Clock } from './clock.ts';

/**
 * Detects that a source sends nothing for too long. Cheap enough for every block: an event only reads the clock, and a
 * timer is set at most once per `limitMs`.
 */
export interface StallWatch {
  /** Starts the timeout, unless it is already running. */
  expect(): void;
  /** Restarts the timeout, because data has moved. Can be passed on as a callback. */
  readonly touch: () => void;
  /** Stops the timeout while the caller does not wait for the source. */
  pause(): void;
  /** Ends the watch. */
  stop(): void;
}

/** `onStall` runs once, when no data has moved for `limitMs`. The watch is paused until `expect` or `touch`. */
export function createStallWatch(clock: Clock, limitMs: number, onStall: () => void): StallWatch {
  let sinceMs: number | undefined;
  let cancel: (() => void) | undefined;
  let isStopped = false;
  const arm = (ms: number): void => {
    cancel = clock.after(ms, () => {
      cancel = undefined;
      if (sinceMs === undefined || isStopped) return;
      const leftMs = sinceMs + limitMs - clock.now();
      if (leftMs > 0) return arm(leftMs);
      isStopped = true;
      onStall();
    });
  };
  const from = (nowMs: number): void => {
    sinceMs = nowMs;
    if (cancel === undefined && !isStopped) arm(limitMs);
  };
  return {
    expect() {
      if (sinceMs === undefined) from(clock.now());
    },
    touch: () => from(clock.now()),
    pause() {
      sinceMs = undefined;
    },
    stop() {
      isStopped = true;
      cancel?.();
      cancel = undefined;
    },
  };
}
