import type { FetchPriority } from '@quarry/content';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { decideRequest, RETURN_MS } from '../../src/segments/stream-request.ts';
import type { MissingInSegment, StreamState } from '../../src/segments/stream-request.ts';
import {
  firstGate,
  MAX_YIELD_MS,
  mayRun,
  nextGate,
  PRIORITIES,
  QUIET_MS,
  SHORT_QUIET_MS,
} from '../../src/segments/priority-gate.ts';

const chunks = fc.subarray([0, 1, 2, 3, 4, 5, 6, 7]);
const rarely = fc.oneof(fc.constant([]), chunks);
const missingSets: fc.Arbitrary<MissingInSegment> = fc.record({
  uncached: fc.oneof(fc.constant([]), rarely),
  urgent: rarely,
  normal: rarely,
  readAhead: rarely,
  background: chunks,
});
const NOW_MS = 1000;
const gates = fc.record({
  lowest: fc.constantFrom('normal', 'readAhead', 'background'),
  isUrgentWaiting: fc.boolean(),
  nowMs: fc.constant(NOW_MS),
});
const streams: fc.Arbitrary<StreamState> = fc.record({
  left: chunks,
  soonCount: fc.nat(2),
  urgent: rarely,
  waitedAtMs: fc.option(fc.integer({ min: NOW_MS - 2 * RETURN_MS, max: NOW_MS }), { nil: undefined }),
  isInMemory: fc.boolean(),
  relayedFor: fc.subarray<FetchPriority>(['normal', 'readAhead', 'background']),
});
const RUNS = { numRuns: 500 };
const ordinary = (left: readonly number[]): StreamState => {
  return { left, soonCount: 0, urgent: [], waitedAtMs: undefined, isInMemory: false, relayedFor: [] };
};

describe('chunk requests within a segment', () => {
  test('requests exactly the chunks that unpaused fetches are missing, if none is urgent', async () => {
    const check = (any: MissingInSegment, gate: Parameters<typeof decideRequest>[2]): void => {
      const missing = { ...any, urgent: [], uncached: [] };
      const isRunning = (chunk: number) =>
        PRIORITIES.some((each) => mayRun(each, gate) && (missing[each] as number[]).includes(chunk));
      expect(decideRequest(missing, undefined, gate).chunks).toEqual([0, 1, 2, 3, 4, 5, 6, 7].filter(isRunning));
    };
    await fc.assert(fc.property(missingSets, gates, check), RUNS);
  });

  test('requests all urgent chunks first, followed only by read-ahead chunks', async () => {
    await fc.assert(
      fc.property(missingSets, gates, (missing, gate) => {
        const urgent = missing.uncached.length > 0 ? missing.uncached : missing.urgent;
        fc.pre(urgent.length > 0);
        const request = decideRequest(missing, undefined, gate);
        expect(request.chunks).toEqual(request.chunks.toSorted((a, b) => a - b));
        expect(request.chunks.slice(0, urgent.length)).toEqual(urgent);
        for (const chunk of request.chunks.slice(urgent.length))
          expect(request.isInMemory ? [] : missing.readAhead).toContain(chunk);
      }),
      RUNS,
    );
  });

  test('never stops a stream that was just requested', async () => {
    await fc.assert(
      fc.property(missingSets, gates, (missing, gate) => {
        const { chunks: left, urgent, isInMemory } = decideRequest(missing, undefined, gate);
        return decideRequest(missing, { ...ordinary(left), urgent, isInMemory }, gate).keepsStream;
      }),
      RUNS,
    );
  });
});

describe('a running stream', () => {
  test('keeps a stream whose next chunks are the urgent ones', async () => {
    await fc.assert(
      fc.property(missingSets, chunks, fc.integer({ min: 1, max: 8 }), gates, (missing, left, count, gate) => {
        return decideRequest({ ...missing, uncached: [], urgent: left.slice(0, count) }, ordinary(left), gate)
          .keepsStream;
      }),
      RUNS,
    );
  });

  test('keeps a stream without urgent chunks of its own only if it barely delays new urgent chunks', async () => {
    await fc.assert(
      fc.property(missingSets, streams, gates, (missing, any, gate) => {
        const stream = { ...any, urgent: [] };
        const { urgent, keepsStream } = decideRequest(missing, stream, gate);
        for (const chunk of keepsStream ? urgent : []) {
          const before = stream.left.includes(chunk) ? stream.left.filter((each) => each < chunk) : stream.left;
          expect(before.filter((each) => !urgent.includes(each)).length).toBeLessThanOrEqual(stream.soonCount);
        }
      }),
      RUNS,
    );
  });

  test("stops a stream for another segment's urgent chunk, unless it serves a normal fetch or a sequential reader", async () => {
    const gate = { lowest: 'normal', isUrgentWaiting: true, nowMs: NOW_MS } as const;
    await fc.assert(
      fc.property(missingSets, streams, (any, stream) => {
        fc.pre(stream.left.length > 0 && !stream.isInMemory);
        const missing = { ...any, urgent: [], uncached: [] };
        const isNormal =
          stream.relayedFor.includes('normal') || stream.left.some((each) => missing.normal.includes(each));
        const mayReturn = (stream.waitedAtMs ?? -Infinity) > NOW_MS - RETURN_MS;
        if (isNormal || !mayReturn) expect(decideRequest(missing, stream, gate).keepsStream).toBe(isNormal);
      }),
      RUNS,
    );
  });
});

test('resumes a priority only after higher priorities have been quiet, and at the latest after QUIET_MS', async () => {
  const step = fc.record({ active: fc.subarray([...PRIORITIES]), forMs: fc.nat(2 * QUIET_MS) });
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 40, size: 'max' }), (steps) => {
      const higherAtMs = { readAhead: -Infinity, background: -Infinity };
      let gate = firstGate;
      let nowMs = 0;
      for (const { active, forMs } of steps) {
        for (const atMs of [nowMs, nowMs + forMs]) {
          const before = gate;
          gate = nextGate(gate, new Set(active), atMs);
          if (active.includes('urgent') || active.includes('normal')) higherAtMs.readAhead = atMs;
          if (active.some((priority) => priority !== 'background')) higherAtMs.background = atMs;
          expect(mayRun('normal', gate)).toBe(true);
          expect(mayRun('readAhead', gate)).toBe(atMs - higherAtMs.readAhead >= SHORT_QUIET_MS);
          const quietMs = atMs - higherAtMs.background;
          if (quietMs < SHORT_QUIET_MS || (quietMs < QUIET_MS && atMs < MAX_YIELD_MS))
            expect(gate.lowest).not.toBe('background');
          if (quietMs >= QUIET_MS) expect(gate.lowest).toBe('background');
          if (atMs > nowMs) expect(gate.lowest !== before.lowest).toBe(atMs >= (before.changesAtMs ?? Infinity));
        }
        nowMs += forMs;
      }
    }),
  );
});
