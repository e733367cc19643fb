import { chunksOf } from './chunk-set.ts';
import type { ChunkSet } from './chunk-set.ts';
import type { DedupScope, PackId } from './ids.ts';
import { limits } from './limits.ts';

/**
 * Lists the digest and length of each chunk in a pack, in order, and is immutable. A public pack's ID is the BLAKE3
 * digest of the descriptor's canonical encoding (`encodePackDescriptor`), and a private pack's ID is the locator
 * derived from that digest. A node that has the descriptor does not necessarily have the chunks.
 */
export interface PackDescriptor {
  readonly id: PackId;
  readonly dedupScope: DedupScope;
  /** Pseudorandom bytes that make a private pack's ID unguessable. Undefined for a public pack. */
  readonly salt: Uint8Array | undefined;
  /**
   * The 32-byte secret that grants read access to a private pack (FORMAT.md, "Private packs"). Undefined for a public
   * pack.
   */
  readonly secret: Uint8Array | undefined;
  /** 1 to 4,096. */
  readonly chunkCount: number;
  /** chunkCount × 32 bytes. */
  readonly digests: Uint8Array;
  /** Has chunkCount + 1 entries. Chunk `i` occupies bytes offsets[i] to offsets[i + 1] of the pack. */
  readonly offsets: Uint32Array;
  /** The smallest of 4, 8 and 16 that gives the pack at most 256 pieces. Derived from chunkCount. */
  readonly chunksPerPiece: number;
  /** 1 to 256. */
  readonly pieceCount: number;
}

/** Who can read a pack from this node: any node, or only nodes that prove they know the pack's secret. */
export type PackAccess = { readonly kind: 'open' } | { readonly kind: 'secret'; readonly secret: Uint8Array };

const OPEN: PackAccess = Object.freeze({ kind: 'open' });

/**
 * A pack without a secret can safely be treated as open, because the decoders for descriptors and pack entries reject
 * a private pack that has none.
 */
export function packAccess({ secret }: Pick<PackDescriptor, 'secret'>): PackAccess {
  return secret ? { kind: 'secret', secret } : OPEN;
}

/** Returns 4, 8 or 16. Small packs use small pieces so that the transfer can be spread across many peers. */
export function chunksPerPieceFor(chunkCount: number): number {
  if (chunkCount <= 4 * limits.maxPiecesPerPack) return 4;
  return chunkCount <= 8 * limits.maxPiecesPerPack ? 8 : 16;
}

/** Returns the uncompressed size of the entire pack. */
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

/** Returns the first chunk and the chunk count of a piece. The last piece can have fewer chunks than the others. */
export function pieceChunks(
  descriptor: PackDescriptor,
  piece: number,
): { readonly first: number; readonly count: number } {
  const first = piece * descriptor.chunksPerPiece;
  return { first, count: Math.min(descriptor.chunksPerPiece, descriptor.chunkCount - first) };
}

/** Returns the mask that selects every chunk of the piece. */
export function fullPieceMask(descriptor: PackDescriptor, piece: number): number {
  return (1 << pieceChunks(descriptor, piece).count) - 1;
}

/** Returns the uncompressed size of the piece's chunks that `mask` selects. */
export function maskedBytes(descriptor: PackDescriptor, piece: number, mask: number): number {
  const { first, count } = pieceChunks(descriptor, piece);
  let bytes = 0;
  for (let i = 0; i < count; i += 1) if ((mask >> i) & 1) bytes += chunkLength(descriptor, first + i);
  return bytes;
}
