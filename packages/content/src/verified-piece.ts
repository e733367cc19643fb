import { ContentError } from './limits.ts';
import { digestEquals, digestOf } from './digest.ts';
import { chunkDigest, chunkLength, fullPieceMask, maskedBytes, pieceChunks } from './pack-descriptor.ts';
import type { PackDescriptor } from './pack-descriptor.ts';

declare const verified: unique symbol;

/**
 * Chunks of one piece that have been verified against the descriptor's digests. Only the functions in this file can
 * create this type, and caches accept nothing else, so unverified data from a peer cannot enter the cache.
 */
export interface VerifiedPiece {
  readonly descriptor: PackDescriptor;
  readonly piece: number;
  /** Selects the piece's chunks that `bytes` contains, with the first chunk in bit 0. Never 0. */
  readonly mask: number;
  /** Uncompressed size of the selected chunks. */
  readonly plainBytes: number;
  /** The uncompressed data of the selected chunks, in ascending order. */
  readonly bytes: Uint8Array;
  readonly [verified]: true;
}

/**
 * Verifies each chunk in `bytes`, as selected by `mask`, against its digest.
 * @throws ContentError CONTENT_MALFORMED if the length or mask does not match the piece, or CONTENT_DIGEST_MISMATCH for
 *   the first corrupt chunk
 */
export function verifyPiece(descriptor: PackDescriptor, piece: number, mask: number, bytes: Uint8Array): VerifiedPiece {
  checkShape(descriptor, piece, mask, bytes);
  const { first, count } = pieceChunks(descriptor, piece);
  let at = 0;
  for (let i = 0; i < count; i += 1) {
    if (((mask >> i) & 1) === 0) continue;
    const length = chunkLength(descriptor, first + i);
    if (!digestEquals(digestOf(bytes.subarray(at, at + length)), chunkDigest(descriptor, first + i))) {
      throw new ContentError(
        'CONTENT_DIGEST_MISMATCH',
        `chunk ${first + i} of pack ${descriptor.id} does not match its digest`,
        {
          details: { pack: descriptor.id, piece, chunk: first + i },
        },
      );
    }
    at += length;
  }
  return { descriptor, piece, mask, plainBytes: bytes.length, bytes } as VerifiedPiece;
}

/**
 * Marks a complete piece as verified after checking only its length. Use this only for data that ingest has just
 * hashed.
 */
export function hashedPiece(descriptor: PackDescriptor, piece: number, bytes: Uint8Array): VerifiedPiece {
  const mask = piece >= 0 && piece < descriptor.pieceCount ? fullPieceMask(descriptor, piece) : 0;
  checkShape(descriptor, piece, mask, bytes);
  return { descriptor, piece, mask, plainBytes: bytes.length, bytes } as VerifiedPiece;
}

/**
 * Marks chunks as verified after checking only their length. Use this only for data whose digests have just been
 * checked in memory, by a `Transfer` or an ingest.
 */
export function receivedPiece(
  descriptor: PackDescriptor,
  piece: number,
  mask: number,
  bytes: Uint8Array,
): VerifiedPiece {
  checkShape(descriptor, piece, mask, bytes);
  return { descriptor, piece, mask, plainBytes: bytes.length, bytes } as VerifiedPiece;
}

function checkPiece(descriptor: PackDescriptor, piece: number): void {
  if (Number.isInteger(piece) && piece >= 0 && piece < descriptor.pieceCount) return;
  throw new ContentError('CONTENT_MALFORMED', `pack ${descriptor.id} has no piece ${piece}`, {
    details: { pack: descriptor.id, piece },
  });
}

function checkShape(descriptor: PackDescriptor, piece: number, mask: number, bytes: Uint8Array): void {
  const details = { pack: descriptor.id, piece, mask, bytes: bytes.length };
  checkPiece(descriptor, piece);
  // Compare numerically, because bitwise operators ignore all bits above bit 31.
  if (!Number.isInteger(mask) || mask <= 0 || mask > fullPieceMask(descriptor, piece)) {
    throw new ContentError('CONTENT_MALFORMED', `mask ${mask} is invalid for piece ${piece} of pack ${descriptor.id}`, {
      details,
    });
  }
  const expected = maskedBytes(descriptor, piece, mask);
  if (bytes.length !== expected) {
    throw new ContentError(
      'CONTENT_MALFORMED',
      `piece ${piece} of pack ${descriptor.id} has ${bytes.length} bytes instead of ${expected}`,
      { details },
    );
  }
}
