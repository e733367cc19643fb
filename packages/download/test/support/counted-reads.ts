import type { OriginReadLimiter } from '@quarry/content';

export interface CountedReads extends OriginReadLimiter {
  readonly stats: { budgetedBytes: number; openReads: number };
}

/** An origin rate limiter that allows every read immediately and counts it. */
export function createCountedReads(): CountedReads {
  const stats = { budgetedBytes: 0, openReads: 0 };
  return {
    stats,
    async openOriginRead() {
      stats.openReads += 1;
      return {
        async take(bytes) {
          stats.budgetedBytes += bytes;
        },
        release: () => void (stats.openReads -= 1),
      };
    },
  };
}
