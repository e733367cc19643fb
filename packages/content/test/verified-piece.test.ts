import { createSeededRandom } from '@quarry/runtime';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { ContentError } from '../src/limits.ts';
import { digestOf } from '../src/digest.ts';
import { publicScope } from '../src/ids.ts';
import { createPackDescriptor } from '../src/pack-codec.ts';
import {
  chunkDigest,
  chunkOffset,
  fullPieceMask,
  maskedBytes,
  packBytes,
  pieceChunks,
} from '../src/pack-descriptor.ts';
import { hashedPiece, verifyPiece } from '../src/verified-piece.ts';
import { errorCodeOf } from './hostile.ts';

// A pack of 10 chunks, which form pieces of 4, 4 and 2 chunks.
const chunks = Array.from({ length: 10 }, (_, i) => createSeededRandom(i).bytes(100 + i));
const descriptor = createPackDescriptor({
  dedupScope: publicScope,
  digests: Buffer.concat(chunks.map((chunk) => digestOf(chunk))),
  lengths: chunks.map((chunk) => chunk.length),
});
const bytesOf = (piece: number, mask: number): Uint8Array =>
  Buffer.concat(chunks.filter((_, i) => i >> 2 === piece && (mask >> (i & 3)) & 1));

describe('piece verification', () => {
  test("accepts any subset of a piece's chunks, but rejects the data if one bit is flipped", async () => {
    const anyPart = fc
      .nat(2)
      .chain((piece) =>
        fc.record({ piece: fc.constant(piece), mask: fc.integer({ min: 1, max: piece === 2 ? 3 : 15 }) }),
      );
    await fc.assert(
      fc.property(anyPart, fc.nat(), ({ piece, mask }, flip) => {
        const bytes = new Uint8Array(bytesOf(piece, mask));
        expect(verifyPiece(descriptor, piece, mask, bytes)).toMatchObject({ piece, mask, bytes });
        const bit = flip % (bytes.length * 8);
        bytes[bit >> 3] = (bytes[bit >> 3] ?? 0) ^ (1 << (bit & 7));
        expect(errorCodeOf(() => verifyPiece(descriptor, piece, mask, bytes))).toBe('CONTENT_DIGEST_MISMATCH');
      }),
    );
  });

  test('reports the first corrupt chunk when verification fails', () => {
    const bytes = new Uint8Array(bytesOf(1, 0b1110));
    bytes[bytes.length - 1] = (bytes[bytes.length - 1] ?? 0) ^ 1;
    bytes[chunks[5]?.length ?? 0] = (bytes[chunks[5]?.length ?? 0] ?? 0) ^ 1;
    let failure: unknown;
    try {
      verifyPiece(descriptor, 1, 0b1110, bytes);
    } catch (error) {
      failure = error;
    }
    expect(failure).toBeInstanceOf(ContentError);
    expect(failure).toMatchObject({ details: { pack: descriptor.id, piece: 1, chunk: 6 } });
  });

  test.for([
    ['an empty mask', 0, 0, 0],
    ['a mask that selects a chunk beyond the end of the pack', 2, 0b100, 100],
    ['a fractional mask', 0, 1.5, 100],
    ['a mask wider than 32 bits', 0, 2 ** 32 + 1, 100],
    ['an index beyond the end of the pack', 3, 1, 100],
    ['a negative index', -1, 1, 100],
    ['one byte too few', 0, 1, 99],
    ['one byte too many', 0, 1, 101],
  ] as const)('rejects a piece with %s', ([, piece, mask, bytes]) => {
    expect(errorCodeOf(() => verifyPiece(descriptor, piece, mask, new Uint8Array(bytes)))).toBe('CONTENT_MALFORMED');
  });

  test('hashedPiece accepts only a complete piece with a valid index', () => {
    expect(hashedPiece(descriptor, 2, bytesOf(2, 3))).toMatchObject({ piece: 2, mask: 3 });
    expect(errorCodeOf(() => hashedPiece(descriptor, 2, bytesOf(2, 1)))).toBe('CONTENT_MALFORMED');
    expect(errorCodeOf(() => hashedPiece(descriptor, 3, bytesOf(2, 3)))).toBe('CONTENT_MALFORMED');
    expect(errorCodeOf(() => hashedPiece(descriptor, 0.5, bytesOf(0, 15)))).toBe('CONTENT_MALFORMED');
  });

  test('computes the chunk range, mask, size and offsets of a piece from the descriptor', () => {
    expect(pieceChunks(descriptor, 2)).toEqual({ first: 8, count: 2 });
    expect(fullPieceMask(descriptor, 1)).toBe(0b1111);
    expect(maskedBytes(descriptor, 2, 0b10)).toBe(109);
    expect(chunkOffset(descriptor, 2)).toBe(201);
    expect(packBytes(descriptor)).toBe(1045);
    expect(chunkDigest(descriptor, 3)).toEqual(new Uint8Array(digestOf(chunks[3] ?? new Uint8Array(0))));
  });
});
