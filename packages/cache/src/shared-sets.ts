/** Most packs are complete or empty. They share one set of chunks for each size, which no caller may change. */
import { createChunkSet, fullChunkSet } from '@quarry/content';
import type { ChunkSet } from '@quarry/content';

const setsBySize = new Map<number, readonly ChunkSet[]>();

/** Returns the common set if all chunks are present, or none. */
export function sharedSet(set: ChunkSet): ChunkSet {
  const { chunkCount } = set;
  const common = setsBySize.get(chunkCount) ?? [fullChunkSet(chunkCount), createChunkSet(chunkCount)];
  setsBySize.set(chunkCount, common);
  return common.find(({ bits }) => Buffer.compare(set.bits, bits) === 0) ?? set;
}

export function isShared(set: ChunkSet): boolean {
  return setsBySize.get(set.chunkCount)?.includes(set) === true;
}
