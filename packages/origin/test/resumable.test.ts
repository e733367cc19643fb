import type { Origin, OriginImage } from '@quarry/content';
import { createSeededRandom, systemClock, type Clock } from '@quarry/runtime';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { propertyRuns } from '../../../test/setup/property-runs.ts';
import { OriginError, resumable } from '../src/index.ts';
import { readAll } from './support/scratch.ts';

const BYTES = createSeededRandom(1).bytes(1000);
const image = { imageBytes: BYTES.length } as OriginImage;
const EXHAUSTED = { code: 'ORIGIN_RETRIES_EXHAUSTED', canRetry: false };
const unavailable = (status: number): OriginError =>
  new OriginError('ORIGIN_UNAVAILABLE', 'unavailable', { details: { status }, canRetry: true });

/** The nth response fails after `breaksAfter(n)` bytes. Only the pauses advance the clock. */
function start(breaksAfter: (n: number) => number, { hasRanges = true, error = unavailable(503) } = {}) {
  const counts = { requests: 0, sentBytes: 0, nowMs: 0 };
  const clock: Clock = { ...systemClock, now: () => counts.nowMs, sleep: async (ms) => void (counts.nowMs += ms) };
  const store: Pick<Origin, 'open' | 'canRange'> = {
    canRange: () => hasRanges,
    async *open(_, { offset = 0, onSkip } = {}) {
      const from = hasRanges ? offset : 0;
      const to = Math.min(BYTES.length, from + breaksAfter(counts.requests));
      counts.requests += 1;
      counts.sentBytes += to - from;
      if (Math.min(offset, to) > from) await onSkip?.(Math.min(offset, to) - from);
      if (to > offset) yield BYTES.subarray(offset, to);
      if (to < BYTES.length) throw error;
    },
  };
  const origin = resumable(store, clock);
  return { counts, read: () => readAll(origin.open(image)) };
}

test('receives every byte once, however often a store with range support is interrupted', async () => {
  const property = fc.asyncProperty(fc.array(fc.nat(20), { maxLength: 20 }), async (breaks) => {
    const { read, counts } = start((n) => [1, ...breaks][n] ?? Infinity);
    expect((await read()).equals(BYTES)).toBe(true);
    expect(counts).toMatchObject({ sentBytes: BYTES.length, requests: breaks.length + 2 });
  });
  await fc.assert(property, { numRuns: propertyRuns(50) });
});

test('reads less than two copies from a store without range support, in at most three responses', async () => {
  const property = fc.asyncProperty(fc.array(fc.integer({ min: 1, max: 1500 })), async (breaks) => {
    const { read, counts } = start((n) => breaks[n] ?? Infinity, { hasRanges: false });
    const result = await read().catch((error: unknown) => error);
    if (result instanceof Buffer) expect(result.equals(BYTES)).toBe(true);
    else expect(result).toMatchObject({ ...EXHAUSTED, details: { lostResponses: counts.requests } });
    expect(counts.sentBytes).toBeLessThan(2 * BYTES.length);
    expect(counts.requests).toBeLessThanOrEqual(3);
  });
  await fc.assert(property, { numRuns: propertyRuns(100) });
});

test.for([0, 100])('shares one budget between all reads if the store fails after %i bytes', async (firstBytes) => {
  const { read, counts } = start((n) => (n === 0 ? firstBytes : 0));
  const errors: unknown[] = [];
  for (let reads = 0; reads < 100; reads += 1) await read().catch((error: unknown) => errors.push(error));
  expect(errors[0]).toMatchObject(firstBytes === 0 ? { code: 'ORIGIN_UNAVAILABLE', canRetry: true } : EXHAUSTED);
  expect(errors[99]).toMatchObject(EXHAUSTED);
  expect(counts).toMatchObject({ requests: 25, nowMs: 285_750 });
});

test.for([
  ['a denial', new OriginError('ORIGIN_FORBIDDEN', 'denied'), 'ORIGIN_FORBIDDEN'],
  ['a rate limit that the request has already waited for', unavailable(429), EXHAUSTED.code],
] as const)('does not retry after %s', async ([, error, code]) => {
  const { read, counts } = start(() => 100, { error });
  await expect(read()).rejects.toMatchObject({ code });
  expect(counts.requests).toBe(1);
});
