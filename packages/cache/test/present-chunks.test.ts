import {
  addRun,
  chunksOf,
  copyChunkSet,
  countChunks,
  createChunkSet,
  fullPieceMask,
  hasChunk,
  pieceChunks,
} from '@quarry/content';
import { samplePack } from '@quarry/content/conformance';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import {
  addPresent,
  confirmMark,
  createPresentChunks,
  dropPresent,
  durableMark,
  markOf,
  maskRuns,
  recordedPresentChunks,
  rollBack,
} from '../src/present-chunks.ts';
import type { PresentChunks, PresenceMark } from '../src/present-chunks.ts';

const { descriptor } = samplePack({ seed: 1, chunkCount: 30 });

const step = fc.oneof(
  fc.record({ kind: fc.constant('add' as const), piece: fc.nat(7), mask: fc.integer({ min: 1, max: 15 }) }),
  fc.record({ kind: fc.constant('drop' as const), first: fc.nat(29), count: fc.integer({ min: 1, max: 5 }) }),
  fc.constant({ kind: 'mark' as const }),
  fc.constant({ kind: 'settle' as const }),
  fc.constant({ kind: 'fail' as const }),
);

function bytesOf(chunks: Iterable<number>): number {
  let bytes = 0;
  for (const chunk of chunks) bytes += (descriptor.offsets[chunk + 1] ?? 0) - (descriptor.offsets[chunk] ?? 0);
  return bytes;
}

function check(presence: PresentChunks, recorded: PresenceMark): void {
  const present = new Set(chunksOf(presence.present));
  const durable = [...chunksOf(presence.durable)];
  expect(
    durable.filter((chunk) => !present.has(chunk)),
    'durable is a subset of present',
  ).toEqual([]);
  expect(presence.presentBytes).toBe(bytesOf(present));
  expect(presence.durableBytes).toBe(bytesOf(durable));
  const named = [...chunksOf({ chunkCount: 30, bits: recorded.bits })];
  if (!presence.isEntryAhead) expect(named, 'the entry lists exactly the durable chunks').toEqual(durable);
  expect(recorded.presentBytes).toBe(bytesOf(named));
  for (const chunk of named) expect(recorded.dataEnd).toBeGreaterThanOrEqual(descriptor.offsets[chunk + 1] ?? 0);
}

describe('chunk presence', () => {
  test('the pack entry stays consistent with the durable chunks after any sequence of operations', async () => {
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 40, size: 'max' }), (steps) => {
        const presence = createPresentChunks(30);
        let recorded = markOf(presence);
        for (const each of steps) {
          if (each.kind === 'add')
            addPresent(presence, descriptor, each.piece, each.mask & fullPieceMask(descriptor, each.piece));
          if (each.kind === 'drop') {
            const chunks = createChunkSet(30);
            addRun(chunks, each.first, Math.min(each.count, 30 - each.first));
            const before = new Set(chunksOf(presence.present));
            const expected = [...before].filter((chunk) => hasChunk(chunks, chunk));
            const { lossCount } = presence;
            expect(dropPresent(presence, descriptor, chunks)).toBe(expected.length);
            expect(presence.lossCount).toBe(lossCount + (expected.length > 0 ? 1 : 0));
            expect([...chunksOf(presence.present)]).toEqual([...before].filter((chunk) => !expected.includes(chunk)));
          }
          if (each.kind === 'mark' || each.kind === 'settle') {
            recorded = each.kind === 'mark' ? markOf(presence) : durableMark(presence);
            confirmMark(presence, recorded);
          }
          if (each.kind === 'fail') {
            const [before, durable] = [countChunks(presence.present), copyChunkSet(presence.durable)];
            expect(rollBack(presence)).toBe(before > countChunks(durable));
            expect(presence.present).toEqual(durable);
          }
          check(presence, recorded);
        }
        const { dedupScope, secret } = descriptor;
        check(recordedPresentChunks({ number: 1, dedupScope, secret, chunkCount: 30, ...recorded }), recorded);
      }),
    );
  });

  test('maskRuns splits a mask into ordered, non-adjacent runs that cover it exactly', async () => {
    await fc.assert(
      fc.property(fc.nat(7), fc.integer({ min: 1, max: 0xffff }), (piece, mask) => {
        const { first } = pieceChunks(descriptor, piece);
        const runs = maskRuns(first, mask);
        let covered = 0;
        for (const run of runs) covered |= ((1 << run.count) - 1) << (run.first - first);
        expect(covered).toBe(mask);
        for (const [i, run] of runs.entries()) {
          const next = runs[i + 1];
          if (next) expect(next.first).toBeGreaterThan(run.first + run.count);
        }
      }),
    );
  });
});
