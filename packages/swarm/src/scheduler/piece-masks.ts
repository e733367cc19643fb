import { chunksPerPieceFor, pieceMask } from '@quarry/content';
import type { ChunkSet } from '@quarry/content';

/**
 * A set of chunks of one pack: one 16-bit mask per piece, with the first chunk in the lowest bit. Schedulers decide
 * about one piece at a time, and need its mask at once. A ChunkSet is smaller, and is what stores keep.
 */
export type PieceMasks = Uint16Array;

export function emptyMasks(pieceCount: number): PieceMasks {
  return new Uint16Array(pieceCount);
}

/**
 * How a pack is divided into pieces. Depends only on the number of chunks, so that a set of chunks can be decoded
 * without a descriptor.
 */
export interface PackShape {
  readonly chunkCount: number;
  readonly chunksPerPiece: number;
  readonly pieceCount: number;
}

export function shapeFor(chunkCount: number): PackShape {
  const chunksPerPiece = chunksPerPieceFor(chunkCount);
  return { chunkCount, chunksPerPiece, pieceCount: Math.ceil(chunkCount / chunksPerPiece) };
}

/** A mask with all chunks of the piece. */
export function fullMask(shape: PackShape, piece: number): number {
  return (1 << Math.min(shape.chunksPerPiece, shape.chunkCount - piece * shape.chunksPerPiece)) - 1;
}

export function fullMasks(shape: PackShape): PieceMasks {
  const masks = new Uint16Array(shape.pieceCount);
  for (let piece = 0; piece < masks.length; piece += 1) masks[piece] = fullMask(shape, piece);
  return masks;
}

export function masksOf(set: ChunkSet): PieceMasks {
  const { chunksPerPiece, pieceCount } = shapeFor(set.chunkCount);
  const masks = new Uint16Array(pieceCount);
  for (let piece = 0; piece < masks.length; piece += 1) masks[piece] = pieceMask(set, piece, chunksPerPiece);
  return masks;
}

export function isEmptyMasks(masks: PieceMasks): boolean {
  for (let piece = 0; piece < masks.length; piece += 1) if (masks[piece] !== 0) return false;
  return true;
}

/** Number of chunks in the masks. */
export function countMasked(masks: PieceMasks): number {
  let count = 0;
  for (const mask of masks) count += bitCount(mask);
  return count;
}

/** Number of set bits in a 16-bit mask. */
export function bitCount(mask: number): number {
  let pairs = mask - ((mask >> 1) & 0x5555);
  pairs = (pairs & 0x3333) + ((pairs >> 2) & 0x3333);
  return ((((pairs + (pairs >> 4)) & 0x0f0f) * 0x0101) >> 8) & 0x1f;
}
