import type { Clock } from '@quarry/runtime';

/** How long an image uses the ordinary download after a failure, which gives the user time to retry the action. */
const REMEMBER_MS = 60 * 60_000;
const MAX_FAILURES = 1024;

/** Tracks the images for which a preparation has recently failed. */
export interface RecentFailures {
  has(image: string): boolean;
  add(image: string): void;
}

export function createRecentFailures(clock: Clock): RecentFailures {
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
