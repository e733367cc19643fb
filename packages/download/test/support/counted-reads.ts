import type { ImageReads } from '@quarry/content';

export interface CountedReads extends ImageReads {
  readonly stats: { budgetedBytes: number; openReads: number };
}

/** Allows every read from the origin at once, and counts it. */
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
