/** Pure helpers that convert between chunk sets and the per-segment information reported to the tracker. */
import { addChunk, createChunkSet, endOfGap, endOfRun, hasChunk, segmentChunks, segmentCount } from '@quarry/content';
import type { ChunkSet, PackId } from '@quarry/content';
import type { PackHolding } from './segment-messages.ts';

/** Counts the chunks of the set that lie in one segment. */
export function countInSegment(set: ChunkSet, segment: number): number {
  const { first, count } = segmentChunks(set.chunkCount, segment);
  let found = 0;
  // Count whole runs, because a seeder reports all of its packs to each new tracker.
  for (let at = first; at < first + count;) {
    const start = endOfGap(set, at, first + count);
    at = endOfRun(set, start, first + count);
    found += at - start;
  }
  return found;
}

export function hasAnyIn(set: ChunkSet, segment: number): boolean {
  const { first, count } = segmentChunks(set.chunkCount, segment);
  return endOfGap(set, first, first + count) < first + count;
}

export function isWholeIn(set: ChunkSet, segment: number): boolean {
  const { count } = segmentChunks(set.chunkCount, segment);
  return segment < segmentCount(set.chunkCount) && countInSegment(set, segment) === count;
}

/** Lists the chunks of the set that lie in one segment, in ascending order. */
export function chunksIn(set: ChunkSet | undefined, segment: number): number[] {
  if (!set) return [];
  const { first, count } = segmentChunks(set.chunkCount, segment);
  const found: number[] = [];
  for (let chunk = first; chunk < first + count; chunk += 1) if (hasChunk(set, chunk)) found.push(chunk);
  return found;
}

export function chunkSetOf(chunkCount: number, chunks: readonly number[]): ChunkSet {
  const set = createChunkSet(chunkCount);
  for (const chunk of chunks) addChunk(set, chunk);
  return set;
}

export function holdingOf(pack: PackId, present: ChunkSet | undefined): PackHolding {
  const whole: number[] = [];
  const partial: number[] = [];
  for (let segment = 0; present && segment < segmentCount(present.chunkCount); segment += 1) {
    const count = countInSegment(present, segment);
    if (count > 0) (count === segmentChunks(present.chunkCount, segment).count ? whole : partial).push(segment);
  }
  return { pack, whole, partial };
}
