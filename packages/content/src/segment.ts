/** A segment is a fixed part of a pack, made of whole pieces. It is the unit that the tracker assigns. */
import { chunksPerPieceFor } from './pack-descriptor.ts';

/** The most that messages allow. */
export const MAX_SEGMENTS_PER_PACK = 64;
/** 16 MiB at the mean size of a chunk. */
const CHUNKS_IN_LARGE_SEGMENT = 256;
/** With twice as many, 20 hosts needed a sixth more CPU time and were no faster. */
const SEGMENTS_IN_SMALL_PACK = 32;
/** 512 KiB. A smaller segment would cost more in messages than it gains. */
const MIN_CHUNKS = 8;
/** A pack with more chunks than this is nearly full, so it is usually part of a large image. */
const LARGE_PACK_CHUNKS = 3072;

/** The number of chunks in each segment of a pack. The last segment may have fewer. All hosts must agree on it. */
export function chunksPerSegment(chunkCount: number): number {
  if (chunkCount > LARGE_PACK_CHUNKS) return CHUNKS_IN_LARGE_SEGMENT;
  const perPiece = chunksPerPieceFor(chunkCount);
  return Math.max(MIN_CHUNKS, Math.ceil(chunkCount / SEGMENTS_IN_SMALL_PACK / perPiece) * perPiece);
}

/** 1 to `MAX_SEGMENTS_PER_PACK`. */
export function segmentCount(chunkCount: number): number {
  return Math.ceil(chunkCount / chunksPerSegment(chunkCount));
}

/** The first chunk of a segment, and its number of chunks. */
export function segmentChunks(chunkCount: number, segment: number): { readonly first: number; readonly count: number } {
  const perSegment = chunksPerSegment(chunkCount);
  const first = segment * perSegment;
  return { first, count: Math.min(perSegment, chunkCount - first) };
}
