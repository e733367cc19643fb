import type { AbortOptions, Clock } from '@quarry/runtime';

/** A pause lasts this part of the time that has passed. */
const PAUSE_PART = 1 / 4;
const MAX_PAUSE_MS = 1000;

interface WaitOptions extends AbortOptions {
  readonly minPauseMs: number;
  /** Default: none. */
  readonly timeoutMs?: number;
}

/**
 * Polls until Nova has taken a step. Resolves to false if `isPending` still holds after the timeout.
 * The pauses grow: Nova is slow in a mass unshelve, and frequent polls for all instances would take its processors.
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
    await clock.sleep(Math.max(minPauseMs, Math.min(MAX_PAUSE_MS, PAUSE_PART * waitedMs)), { signal });
  }
  return true;
}
