import { chunksOf } from './chunk-set.ts';
import type { ChunkSet } from './chunk-set.ts';
import type { DedupScope, PackId } from './ids.ts';
import { limits } from './limits.ts';

/**
 * The digest and length of each chunk of a pack, in order. Immutable. The id of a public pack is the BLAKE3 digest of
 * its canonical bytes (`encodePackDescriptor`); the id of a private pack is the locator derived from that digest. A
 * node with the descriptor does not necessarily have the chunks.
 */
export interface PackDescriptor {
  readonly id: PackId;
  readonly dedupScope: DedupScope;
  /** Random-looking bytes that make the id of a private pack unguessable. Undefined for a public pack. */
  readonly salt: Uint8Array | undefined;
  /**
   * A node that knows the secret may read the pack (FORMAT.md, "Private packs"). 32 bytes; undefined for a public
   * pack.
   */
  readonly secret: Uint8Array | undefined;
  /** 1 to 4,096. */
  readonly chunkCount: number;
  /** chunkCount × 32 bytes. */
  readonly digests: Uint8Array;
  /** chunkCount + 1 entries: chunk `i` has the bytes offsets[i] to offsets[i + 1] of the pack. */
  readonly offsets: Uint32Array;
  /** 4, 8 or 16: the smallest number for which the pack has at most 256 pieces. Derived from chunkCount. */
  readonly chunksPerPiece: number;
  /** 1 to 256. */
  readonly pieceCount: number;
}

/** Which nodes may read a pack from this node: all nodes, or those that prove that they know its secret. */
export type PackAccess = { readonly kind: 'open' } | { readonly kind: 'secret'; readonly secret: Uint8Array };

const OPEN: PackAccess = Object.freeze({ kind: 'open' });

/** Each private pack has a secret: the decoders of descriptors and of the cache's records reject one without. */
export function packAccess({ secret }: Pick<PackDescriptor, 'secret'>): PackAccess {
  return secret ? { kind: 'secret', secret } : OPEN;
}

/** 4, 8 or 16. Small packs get small pieces, so that many peers can each send some of them. */
export function chunksPerPieceFor(chunkCount: number): number {
  if (chunkCount <= 4 * limits.maxPiecesPerPack) return 4;
  return chunkCount <= 8 * limits.maxPiecesPerPack ? 8 : 16;
}

/** The size of the whole pack in plain bytes. */
export function packBytes(descriptor: PackDescriptor): number {
  return descriptor.offsets[descriptor.chunkCount] ?? 0;
}

export function chunkDigest(descriptor: PackDescriptor, chunk: number): Uint8Array {
  return descriptor.digests.subarray(chunk * limits.digestBytes, (chunk + 1) * limits.digestBytes);
}

export function chunkOffset(descriptor: PackDescriptor, chunk: number): number {
  return descriptor.offsets[chunk] ?? 0;
}

export function chunkLength(descriptor: PackDescriptor, chunk: number): number {
  return (descriptor.offsets[chunk + 1] ?? 0) - (descriptor.offsets[chunk] ?? 0);
}

export function plainBytesOf(descriptor: PackDescriptor, set: ChunkSet): number {
  let bytes = 0;
  for (const chunk of chunksOf(set)) bytes += chunkLength(descriptor, chunk);
  return bytes;
}

/** First chunk and number of chunks of a piece. The last piece may have fewer chunks. */
export function pieceChunks(
  descriptor: PackDescriptor,
  piece: number,
): { readonly first: number; readonly count: number } {
  const first = piece * descriptor.chunksPerPiece;
  return { first, count: Math.min(descriptor.chunksPerPiece, descriptor.chunkCount - first) };
}

/** The mask with all chunks of the piece. */
export function fullPieceMask(descriptor: PackDescriptor, piece: number): number {
  return (1 << pieceChunks(descriptor, piece).count) - 1;
}

/** Plain bytes of the masked chunks of a piece. */
export function maskedBytes(descriptor: PackDescriptor, piece: number, mask: number): number {
  const { first, count } = pieceChunks(descriptor, piece);
  let bytes = 0;
  for (let i = 0; i < count; i += 1) if ((mask >> i) & 1) bytes += chunkLength(descriptor, first + i);
  return bytes;
}
