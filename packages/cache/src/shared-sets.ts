/**
 * Most packs are either complete or empty, so they share one full and one empty chunk set per chunk count. Callers must
 * not modify these sets.
 */
import { createChunkSet, fullChunkSet } from '@quarry/content';
import type { ChunkSet } from '@quarry/content';

const setsBySize = new Map<number, readonly ChunkSet[]>();

/** Returns the shared instance if `set` is full or empty, and otherwise `set` itself. */
export function sharedSet(set: ChunkSet): ChunkSet {
  const { chunkCount } = set;
  const common = setsBySize.get(chunkCount) ?? [fullChunkSet(chunkCount), createChunkSet(chunkCount)];
  setsBySize.set(chunkCount, common);
  return common.find(({ bits }) => Buffer.compare(set.bits, bits) === 0) ?? set;
}

export function isShared(set: ChunkSet): boolean {
  return setsBySize.get(set.chunkCount)?.includes(set) === true;
}
