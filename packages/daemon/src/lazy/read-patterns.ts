/** Predicts the next reads of a guest. */
import { fixed64k } from '@quarry/content';
import type { ImageRange } from '@quarry/image';

export const CHUNK_BYTES: number = fixed64k.maxBytes;
/** At 100 Mbit/s, another read shares the link with a read-ahead for at most a fifth of a second. */
export const MAX_AHEAD_BYTES: number = 2 * 2 ** 20;
/** The kernel sends the parts of a large read at the same time, so they arrive in any order. */
const REORDER_BYTES = 2 ** 20;
const MAX_RUNS = 16;

/**
 * Returns a function that takes each read, and returns how many bytes after it should be fetched too. A run of reads
 * begins with a miss. It reads ahead half as much as it has read, so at most a third of its bytes are wasted.
 */
export function createReadAhead(): (read: ImageRange, isMiss: boolean) => number {
  let runs: ImageRange[] = [];
  return ({ from, to }, isMiss) => {
    const before = runs.find(
      (run) => from >= Math.max(run.from, run.to - REORDER_BYTES) && from <= run.to + CHUNK_BYTES,
    );
    if (!before && !isMiss) return 0;
    const run = { from: before?.from ?? from, to: Math.max(to, before?.to ?? 0) };
    runs = [run, ...runs.filter((other) => other !== before)].slice(0, MAX_RUNS);
    return before ? Math.min(MAX_AHEAD_BYTES, Math.floor((run.to - run.from) / 2)) : 0;
  };
}
