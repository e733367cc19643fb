import type { Clock } from '@quarry/runtime';

/** A result is reused for this multiple of its computation time, up to `MAX_AGE_MS`. */
const VALIDITY_FACTOR = 20;
const MAX_AGE_MS = 60_000;

/**
 * Wraps an expensive query so that its cost does not depend on the number of callers or on how often they poll.
 * Concurrent callers share one computation. A failure is not reused.
 */
export function reuseResult<Result>(clock: Pick<Clock, 'now'>, compute: () => Promise<Result>): () => Promise<Result> {
  let result: Promise<Result> | undefined;
  let validUntilMs = -Infinity;
  const refresh = async (): Promise<Result> => {
    const beganMs = clock.now();
    validUntilMs = Infinity;
    try {
      const value = await compute();
      validUntilMs = clock.now() + Math.min(MAX_AGE_MS, VALIDITY_FACTOR * (clock.now() - beganMs));
      return value;
    } catch (error) {
      validUntilMs = -Infinity;
      throw error;
    }
  };
  return () => {
    if (!result || clock.now() >= validUntilMs) result = refresh();
    return result;
  };
}
