import type { Clock } from '@quarry/runtime';
import { Interrupted } from '../cli/exit-codes.ts';

/** The time allowed for closing files and connections. */
const CLOSE_WITHIN_MS = 2000;

interface CleanStop {
  /** Aborted when the process is asked to stop. */
  readonly signal: AbortSignal;
  /** Handles Ctrl-C or SIGTERM. A second signal terminates the process immediately. */
  readonly stop: (name: string) => void;
  /**
   * Sets the extra time allowed for shutdown, measured from the signal, or from now if shutdown has already started.
   */
  readonly allow: (ms: number) => void;
}

/**
 * Coordinates a graceful shutdown. Running work is first notified through the abort signal, and `end` is called only if
 * the work does not finish in time.
 */
export function createCleanStop(clock: Clock, end: () => void): CleanStop {
  const controller = new AbortController();
  let allowedMs = 0;
  let cancelEnd = (): void => {};
  const endLater = (): void => {
    cancelEnd();
    // Keep the process alive, or Node.js would exit silently if a step hangs with no open handle.
    cancelEnd = clock.after(allowedMs + CLOSE_WITHIN_MS, end, { keepsAlive: true });
  };
  return {
    signal: controller.signal,
    stop(name) {
      if (controller.signal.aborted) return end();
      endLater();
      controller.abort(new Interrupted(`interrupted by ${name} before the command finished`));
    },
    allow(ms) {
      allowedMs = ms;
      if (controller.signal.aborted) endLater();
    },
  };
}
