import type { Clock } from '@quarry/runtime';

/** Time for which an image gets the ordinary download after a failure. The user can repeat the action meanwhile. */
const REMEMBER_MS = 60 * 60_000;
const MAX_FAILURES = 1024;

/** The images for which Quarry has recently failed to do the work of Nova. */
export function createRecentFailures(clock: Clock): { has(image: string): boolean; add(image: string): void } {
  const endTimes = new Map<string, number>();
  return {
    has(image) {
      const endMs = endTimes.get(image);
      return endMs !== undefined && clock.now() < endMs;
    },
    add(image) {
      if (endTimes.size >= MAX_FAILURES) endTimes.clear();
      endTimes.set(image, clock.now() + REMEMBER_MS);
    },
  };
}
