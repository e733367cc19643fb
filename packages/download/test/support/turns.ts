import type { ImageReads, ReadTurn } from '@quarry/content';

export interface Turns extends ImageReads {
  readonly figures: { turns: number; budgetedBytes: number; openReads: number };
}

/** Gives the turn to read from the origin to one caller after another, until one has published the image. */
export function createTurns(): Turns {
  const figures = { turns: 0, budgetedBytes: 0, openReads: 0 };
  const waiting: (() => void)[] = [];
  let isTaken = false;
  const begin = (): ReadTurn => {
    isTaken = true;
    figures.turns += 1;
    let hasEnded = false;
    return {
      progress: () => {},
      isAwaited: () => waiting.length > 0,
      end({ isPublished }) {
        if (hasEnded) return;
        hasEnded = true;
        isTaken = isPublished;
        if (!isPublished) waiting.shift()?.();
      },
    };
  };
  return {
    figures,
    awaitTurn: (_, { signal }) =>
      new Promise((resolve, reject) => {
        if (!isTaken) return resolve(begin());
        waiting.push(() => resolve(begin()));
        signal.addEventListener('abort', () => reject(signal.reason), { once: true });
      }),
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
