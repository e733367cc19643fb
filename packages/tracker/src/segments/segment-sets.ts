/** Turns sets of chunks into what the tracker hears about segments. Pure. */
import {
  addRun,
  chunksPerSegment,
  createChunkSet,
  hasChunk,
  packBytes,
  segmentChunks,
  segmentCount,
} from '@quarry/content';
import type { ChunkSet, PackDescriptor, PackId } from '@quarry/content';
import { WHOLE_SHARE } from './segment-messages.ts';
import type { PackHolding, PackNeed } from './segment-messages.ts';

/** The number of chunks of the set in one segment. */
export function countInSegment(set: ChunkSet, segment: number): number {
  const { first, count } = segmentChunks(set.chunkCount, segment);
  let found = 0;
  for (let chunk = first; chunk < first + count; chunk += 1) if (hasChunk(set, chunk)) found += 1;
  return found;
}

export function isWholeIn(set: ChunkSet, segment: number): boolean {
  return countInSegment(set, segment) === segmentChunks(set.chunkCount, segment).count;
}

export function chunksOfSegment(chunkCount: number, segment: number): ChunkSet {
  const set = createChunkSet(chunkCount);
  const { first, count } = segmentChunks(chunkCount, segment);
  addRun(set, first, count);
  return set;
}

export function holdingOf(pack: PackId, present: ChunkSet | undefined): PackHolding {
  const [whole, partial]: [number[], number[]] = [[], []];
  for (let segment = 0; present && segment < segmentCount(present.chunkCount); segment += 1) {
    const count = countInSegment(present, segment);
    if (count > 0) (count === segmentChunks(present.chunkCount, segment).count ? whole : partial).push(segment);
  }
  return { pack, whole, partial };
}

/** `missing` and `present` have no chunk in common. */
export function needOf(descriptor: PackDescriptor, missing: ChunkSet, present: ChunkSet, hasOrigin: boolean): PackNeed {
  const { id: pack, chunkCount } = descriptor;
  const [segments, shares]: [number[], number[]] = [[], []];
  for (let segment = 0; segment < segmentCount(chunkCount); segment += 1) {
    const needed = countInSegment(missing, segment);
    if (needed === 0) continue;
    const share = (needed + countInSegment(present, segment)) / segmentChunks(chunkCount, segment).count;
    segments.push(segment);
    shares.push(Math.max(1, Math.floor(share * WHOLE_SHARE)));
  }
  const segmentBytes = Math.round(packBytes(descriptor) * Math.min(1, chunksPerSegment(chunkCount) / chunkCount));
  return { pack, segmentBytes, segments, shares, hasOrigin };
}
