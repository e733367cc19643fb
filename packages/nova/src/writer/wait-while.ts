import type { AbortOptions, Clock } from '@quarry/runtime';

/** Each pause lasts this fraction of the time waited so far. */
const PAUSE_FRACTION = 1 / 4;
const MAX_PAUSE_MS = 1000;

interface WaitOptions extends AbortOptions {
  readonly minPauseMs: number;
  /** No timeout by default. */
  readonly timeoutMs?: number;
}

/**
 * Polls until Nova has completed a step. Resolves to false if `isPending` is still true after the timeout. The polling
 * interval grows, because Nova is slow during a mass unshelve and frequent polls for every instance would take CPU time
 * away from it.
 */
export async function waitWhile(
  clock: Clock,
  isPending: () => Promise<boolean>,
  { minPauseMs, timeoutMs = Infinity, signal }: WaitOptions,
): Promise<boolean> {
  const beganAtMs = clock.now();
  while (await isPending()) {
    const waitedMs = clock.now() - beganAtMs;
    if (waitedMs >= timeoutMs) return false;
    await clock.sleep(Math.max(minPauseMs, Math.min(MAX_PAUSE_MS, PAUSE_FRACTION * waitedMs)), { signal });
  }
  return true;
}
