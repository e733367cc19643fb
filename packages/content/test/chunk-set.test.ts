import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { propertyRuns } from '../../../test/setup/property-runs.ts';
import {
  addAll,
  addChunk,
  addPieceMask,
  addRun,
  chunksOf,
  copyChunkSet,
  countChunks,
  createChunkSet,
  fullChunkSet,
  hasChunk,
  isEmpty,
  minus,
  pieceMask,
  removeChunk,
} from '../src/chunk-set.ts';
import type { ChunkSet } from '../src/chunk-set.ts';
import { chunksPerPieceFor } from '../src/pack-descriptor.ts';

/** Two random subsets of a pack's chunks as plain Sets, which serve as the reference model for ChunkSet. */
const anyPair = fc
  .integer({ min: 1, max: 4096 })
  .chain((chunkCount) =>
    fc.tuple(subset(chunkCount), subset(chunkCount)).map(([left, right]) => ({ chunkCount, left, right })),
  );

function subset(chunkCount: number): fc.Arbitrary<Set<number>> {
  return fc.array(fc.nat(chunkCount - 1), { maxLength: 60 }).map((chunks) => new Set(chunks));
}

function setOf(chunkCount: number, chunks: Iterable<number>): ChunkSet {
  const set = createChunkSet(chunkCount);
  for (const chunk of chunks) addChunk(set, chunk);
  return set;
}

const without = (left: Set<number>, right: Set<number>): number[] => [...left].filter((chunk) => !right.has(chunk));
const ascending = (chunks: Iterable<number>): number[] => [...chunks].toSorted((a, b) => a - b);

describe('ChunkSet', () => {
  test('contains and counts the added chunks, and lists them in ascending order', async () => {
    await fc.assert(
      fc.property(anyPair, ({ chunkCount, left }) => {
        const set = setOf(chunkCount, left);
        expect([...chunksOf(set)]).toEqual(ascending(left));
        expect(countChunks(set)).toBe(left.size);
        expect(isEmpty(set)).toBe(left.size === 0);
        for (let chunk = 0; chunk < chunkCount; chunk += 97) expect(hasChunk(set, chunk)).toBe(left.has(chunk));
        expect(set.bits.length).toBe(Math.ceil(chunkCount / 8));
      }),
    );
  });

  test('computes unions and differences like a plain Set', async () => {
    await fc.assert(
      fc.property(anyPair, ({ chunkCount, left, right }) => {
        const [a, b] = [setOf(chunkCount, left), setOf(chunkCount, right)];
        const union = copyChunkSet(a);
        addAll(union, b);
        expect([...chunksOf(union)]).toEqual(ascending([...new Set([...left, ...right])]));
        expect([...chunksOf(minus(a, b))]).toEqual(ascending(without(left, right)));
        expect([...chunksOf(a)]).toEqual(ascending(left)); // copying and subtracting leave the input unchanged
        expect(isEmpty(minus(a, union))).toBe(true);
        expect(countChunks(minus(fullChunkSet(chunkCount), a))).toBe(chunkCount - left.size);
      }),
    );
  });

  test('removes only the specified chunks', async () => {
    await fc.assert(
      fc.property(anyPair, ({ chunkCount, left, right }) => {
        const set = setOf(chunkCount, left);
        for (const chunk of right) removeChunk(set, chunk);
        expect([...chunksOf(set)]).toEqual(ascending(without(left, right)));
      }),
    );
  });

  test('can be rebuilt from its piece masks', async () => {
    await fc.assert(
      fc.property(anyPair, ({ chunkCount, left }) => {
        const set = setOf(chunkCount, left);
        const again = createChunkSet(chunkCount);
        const perPiece = chunksPerPieceFor(chunkCount);
        for (let piece = 0; piece * perPiece < chunkCount; piece += 1) {
          const mask = pieceMask(set, piece, perPiece);
          for (let i = 0; i < perPiece; i += 1) expect((mask >> i) & 1).toBe(Number(left.has(piece * perPiece + i)));
          addPieceMask(again, piece, perPiece, mask);
        }
        expect(again).toEqual(set);
      }),
      { numRuns: propertyRuns(30) },
    );
  });

  test('adds a run of any length at any position', async () => {
    const anyRun = fc
      .integer({ min: 1, max: 4096 })
      .chain((chunkCount) =>
        fc
          .nat(chunkCount - 1)
          .chain((first) => fc.tuple(fc.constant(chunkCount), fc.constant(first), fc.nat(chunkCount - first))),
      );
    await fc.assert(
      fc.property(fc.oneof(anyRun, fc.tuple(fc.constant(40), fc.nat(20), fc.nat(20))), ([chunkCount, first, count]) => {
        const set = createChunkSet(chunkCount);
        addRun(set, first, count);
        expect([...chunksOf(set)]).toEqual(Array.from({ length: count }, (_, i) => first + i));
      }),
    );
  });

  test.for([0, -1, 4097, 1.5, Number.NaN])('throws a TypeError for a chunk count of %d', (chunkCount) => {
    expect(() => createChunkSet(chunkCount)).toThrow(TypeError);
  });
});

describe('copyChunkSet', () => {
  test('returns a copy that is unaffected by changes to the original', () => {
    const original = { chunkCount: 8, bits: Buffer.of(1) };
    const copy = copyChunkSet(original);
    original.bits[0] = 0xff;
    expect([...chunksOf(copy)]).toEqual([0]);
  });
});
