/**
 * A segment is a fixed range of a pack that consists of complete pieces. It is the unit of transfer that the tracker
 * assigns to a source.
 */
import { chunksPerPieceFor } from './pack-descriptor.ts';

/** The maximum that the protocol messages allow. */
export const MAX_SEGMENTS_PER_PACK = 64;
/** 16 MiB at the mean chunk size. */
const CHUNKS_IN_LARGE_SEGMENT = 256;
/**
 * Target number of segments in a pack that is not nearly full. In a test with 20 hosts, doubling it increased CPU time
 * by one sixth and gave no speedup.
 */
const SEGMENTS_IN_SMALL_PACK = 32;
/** 512 KiB. With smaller segments, the messaging overhead would outweigh the benefit. */
const MIN_CHUNKS = 8;
/** A pack with more chunks than this is nearly full, so it is usually part of a large image. */
const LARGE_PACK_CHUNKS = 3072;

/**
 * Returns the number of chunks per segment of a pack, although the last segment can have fewer. All hosts must compute
 * the same value.
 */
export function chunksPerSegment(chunkCount: number): number {
  if (chunkCount > LARGE_PACK_CHUNKS) return CHUNKS_IN_LARGE_SEGMENT;
  const perPiece = chunksPerPieceFor(chunkCount);
  return Math.max(MIN_CHUNKS, Math.ceil(chunkCount / SEGMENTS_IN_SMALL_PACK / perPiece) * perPiece);
}

/** Returns the number of segments in a pack, from 1 to `MAX_SEGMENTS_PER_PACK`. */
export function segmentCount(chunkCount: number): number {
  return Math.ceil(chunkCount / chunksPerSegment(chunkCount));
}

/** Returns the first chunk and the chunk count of a segment. */
export function segmentChunks(chunkCount: number, segment: number): { readonly first: number; readonly count: number } {
  const perSegment = chunksPerSegment(chunkCount);
  const first = segment * perSegment;
  return { first, count: Math.min(perSegment, chunkCount - first) };
}
