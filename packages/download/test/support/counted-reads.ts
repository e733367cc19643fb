import type { ImageReads } from '@quarry/content';

export interface CountedReads extends ImageReads {
  readonly figures: { budgetedBytes: number; openReads: number };
}

/** Allows every read from the origin at once, and counts it. */
export function createCountedReads(): CountedReads {
  const figures = { budgetedBytes: 0, openReads: 0 };
  return {
    figures,
    async openOriginRead() {
      figures.openReads += 1;
      return {
        async take(bytes) {
          figures.budgetedBytes += bytes;
        },
        release: () => void (figures.openReads -= 1),
      };
    },
  };
}
