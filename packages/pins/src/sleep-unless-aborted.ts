import type { Abortable, Clock } from '@quarry/runtime';

/** Resolves to true after `ms`, or to false as soon as the signal aborts. */
export async function sleepUnlessAborted(clock: Clock, ms: number, { signal }: Abortable): Promise<boolean> {
  try {
    await clock.sleep(ms, { signal });
    return true;
  } catch (error) {
    if (signal.aborted) return false;
    throw error;
  }
}
