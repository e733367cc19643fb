import type { Clock } from '@quarry/runtime';

/**
 * Detects that a source sends nothing for too long. Cheap enough for every block: an event only reads the clock, and a
 * timer is set at most once per `limitMs`.
 */
export interface StallWatch {
  /** Starts the timeout, unless it is already running. */
  await(): void;
  /** Restarts the timeout, because data has arrived. */
  moved(): void;
  /** Stops the timeout while the caller does not wait for the source. */
  rest(): void;
  /** Ends the watch. */
  close(): void;
}

/** `onStall` runs once, when an awaited source sent nothing for `limitMs`. */
export function createStallWatch(clock: Clock, limitMs: number, onStall: () => void): StallWatch {
  let sinceMs: number | undefined;
  let cancel: (() => void) | undefined;
  let isClosed = false;
  const arm = (ms: number): void => {
    cancel = clock.after(ms, () => {
      cancel = undefined;
      if (sinceMs === undefined || isClosed) return;
      const leftMs = sinceMs + limitMs - clock.now();
      if (leftMs > 0) return arm(leftMs);
      isClosed = true;
      onStall();
    });
  };
  const from = (nowMs: number): void => {
    sinceMs = nowMs;
    if (cancel === undefined && !isClosed) arm(limitMs);
  };
  return {
    await() {
      if (sinceMs === undefined) from(clock.now());
    },
    moved: () => from(clock.now()),
    rest() {
      sinceMs = undefined;
    },
    close() {
      isClosed = true;
      cancel?.();
      cancel = undefined;
    },
  };
}
