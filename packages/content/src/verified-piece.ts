import { ContentError } from './limits.ts';
import { digestEquals, digestOf } from './digest.ts';
import { chunkDigest, chunkLength, fullPieceMask, maskedBytes, pieceChunks } from './pack-descriptor.ts';
import type { PackDescriptor } from './pack-descriptor.ts';

declare const verified: unique symbol;

/**
 * Chunks of one piece whose digests have been checked against the descriptor. Only the functions of this file create
 * one, and a cache accepts nothing else. So unverified bytes from a peer cannot get into the cache.
 */
export interface VerifiedPiece {
  readonly descriptor: PackDescriptor;
  readonly piece: number;
  /** The chunks of the piece that `bytes` contains; bit 0 is its first chunk. Never 0. */
  readonly mask: number;
  /** Plain size of the masked chunks. */
  readonly plainBytes: number;
  /** The masked chunks, plain, in ascending order. */
  readonly bytes: Uint8Array;
  readonly [verified]: true;
}

/**
 * Checks the digest of every masked chunk of `bytes`.
 * @throws ContentError CONTENT_MALFORMED if the length or mask does not fit, CONTENT_DIGEST_MISMATCH with the first bad
 * chunk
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
        `chunk ${first + i} of pack ${descriptor.id} has a wrong digest`,
        {
          details: { pack: descriptor.id, piece, chunk: first + i },
        },
      );
    }
    at += length;
  }
  return { descriptor, piece, mask, plainBytes: bytes.length, bytes } as VerifiedPiece;
}

/** Only for a whole piece that the ingest has just hashed. Checks the length, and does not hash again. */
export function hashedPiece(descriptor: PackDescriptor, piece: number, bytes: Uint8Array): VerifiedPiece {
  const mask = piece >= 0 && piece < descriptor.pieceCount ? fullPieceMask(descriptor, piece) : 0;
  checkShape(descriptor, piece, mask, bytes);
  return { descriptor, piece, mask, plainBytes: bytes.length, bytes } as VerifiedPiece;
}

/** Only for chunks that a `Transfer` has just verified into memory. Checks the length, and does not hash again. */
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
  // A numeric comparison, because bitwise operators ignore all bits above bit 31.
  if (!Number.isInteger(mask) || mask <= 0 || mask > fullPieceMask(descriptor, piece)) {
    throw new ContentError('CONTENT_MALFORMED', `mask ${mask} does not fit piece ${piece} of pack ${descriptor.id}`, {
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
