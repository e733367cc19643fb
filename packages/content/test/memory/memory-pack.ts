import { addPieceMask, chunksOf, createChunkSet, hasChunk, pieceMask, removeChunk } from '../../src/chunk-set.ts';
import type { ChunkSet } from '../../src/chunk-set.ts';
import { digestEquals, digestOf } from '../../src/digest.ts';
import { chunkDigest, chunkLength, maskedBytes, pieceChunks } from '../../src/pack-descriptor.ts';
import type { PackDescriptor } from '../../src/pack-descriptor.ts';
import type { VerifiedPiece } from '../../src/verified-piece.ts';
import { MemoryCacheError } from './memory-cache-error.ts';

/** One pack in the in-memory cache. */
export interface MemoryPack {
  readonly descriptor: PackDescriptor;
  readonly present: ChunkSet;
  readonly presentBytes: number;
  /** Position in LRU order. The pack with the lowest value is evicted first. */
  usedAt: number;
  /** Returns the mask of the chunks that became present. */
  write(piece: Pick<VerifiedPiece, 'piece' | 'mask' | 'bytes'>): number;
  /**
   * Copies the chunks back to back into `into`.
   * @throws MemoryCacheError CACHE_CHUNK_ABSENT
   */
  read(chunks: readonly number[], into: Uint8Array): void;
  /** Returns the number of removed chunks. */
  drop(chunks: Iterable<number>): number;
  /** Returns the present chunks that do not match their digests. */
  badChunks(): number[];
}

export function createMemoryPack(descriptor: PackDescriptor, usedAt: number): MemoryPack {
  const present = createChunkSet(descriptor.chunkCount);
  const chunks: (Uint8Array | undefined)[] = [];
  let presentBytes = 0;

  const checkPresent = (chunk: number): void => {
    if (hasChunk(present, chunk)) return;
    throw new MemoryCacheError(
      'CACHE_CHUNK_ABSENT',
      `chunk ${chunk} of pack ${descriptor.id} is not cached: fetch it first`,
      {
        details: { pack: descriptor.id, chunk },
      },
    );
  };
  const dropChunk = (chunk: number): number => {
    removeChunk(present, chunk);
    chunks[chunk] = undefined;
    presentBytes -= chunkLength(descriptor, chunk);
    return 1;
  };
  const read: MemoryPack['read'] = (wanted, into) => {
    for (const chunk of wanted) checkPresent(chunk);
    into.set(Buffer.concat(wanted.flatMap((chunk) => chunks[chunk] ?? [])));
  };
  const isBad = (chunk: number): boolean => {
    const bytes = new Uint8Array(chunkLength(descriptor, chunk));
    read([chunk], bytes);
    return !digestEquals(digestOf(bytes), chunkDigest(descriptor, chunk));
  };

  return {
    descriptor,
    present,
    usedAt,
    get presentBytes() {
      return presentBytes;
    },
    write({ piece, mask, bytes }) {
      const { first, count } = pieceChunks(descriptor, piece);
      const added = mask & ~pieceMask(present, piece, descriptor.chunksPerPiece);
      if (added === 0) return 0;
      let at = 0;
      for (let i = 0; i < count; i += 1) {
        if (((mask >> i) & 1) === 0) continue;
        const length = chunkLength(descriptor, first + i);
        // Copy explicitly, because `slice` on a Buffer would return a view.
        if ((added >> i) & 1) chunks[first + i] = new Uint8Array(bytes.subarray(at, at + length));
        at += length;
      }
      addPieceMask(present, piece, descriptor.chunksPerPiece, added);
      presentBytes += maskedBytes(descriptor, piece, added);
      return added;
    },
    read,
    drop(dropped) {
      let count = 0;
      for (const chunk of dropped) {
        if (!hasChunk(present, chunk)) continue;
        count += dropChunk(chunk);
      }
      return count;
    },
    badChunks: () => [...chunksOf(present)].filter(isBad),
  };
}
