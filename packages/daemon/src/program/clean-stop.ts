import type { Clock } from '@quarry/runtime';
import { Interrupted } from '../cli/exit-codes.ts';

/** How long closing files and connections may take. */
const CLOSE_WITHIN_MS = 2000;

interface CleanStop {
  /** Aborts when the process is asked to stop. */
  readonly signal: AbortSignal;
  /** Ctrl-C or SIGTERM has come. The second one ends the process at once. */
  readonly stop: (name: string) => void;
  /** Extends the time limit of the stop. The time counts from the signal, or from now if the stop has begun. */
  readonly allow: (ms: number) => void;
}

/**
 * Ends the process in order: the work sees the signal first, and `end` is called only if it does not finish in time.
 */
export function createCleanStop(clock: Clock, end: () => void): CleanStop {
  const controller = new AbortController();
  let allowedMs = 0;
  let cancelEnd = (): void => {};
  const endLater = (): void => {
    cancelEnd();
    // If a step hangs with no open handle, Node.js would otherwise exit without a message.
    cancelEnd = clock.after(allowedMs + CLOSE_WITHIN_MS, end, { keepsAlive: true });
  };
  return {
    signal: controller.signal,
    stop(name) {
      if (controller.signal.aborted) return end();
      endLater();
      controller.abort(new Interrupted(`stopped by ${name} before the work was done`));
    },
    allow(ms) {
      allowedMs = ms;
      if (controller.signal.aborted) endLater();
    },
  };
}
