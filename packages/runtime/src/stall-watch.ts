import type { Clock } from './clock.ts';

/**
 * An inactivity timeout that detects when a source sends nothing for too long. It is cheap enough to reset for every
 * block: a reset only reads the clock, and a timer is set at most once per `limitMs`.
 */
export interface StallWatch {
  /** Starts the timeout, unless it is already running. */
  expect(): void;
  /** Restarts the timeout after progress. Can be passed directly as a callback. */
  readonly touch: () => void;
  /** Suspends the timeout while the caller is not waiting for the source. */
  pause(): void;
  /** Stops the watch permanently. */
  stop(): void;
}

/** Calls `onStall` once if there is no progress for `limitMs`. The watch starts paused, until `expect` or `touch`. */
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
