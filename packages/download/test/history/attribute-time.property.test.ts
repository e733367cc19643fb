import type { StreamEvent } from '@quarry/tracker';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { attributeTime, causes } from '../../src/history/attribute-time.ts';
import type { AttributionInputs, Cause } from '../../src/history/attribute-time.ts';
import type { Pressure } from '../../src/history/pressure.ts';
import { streamEvent } from './stream-event.ts';

const DURATION_MS = 10_000;
/**
 * Generates streams that can start before the download, as those of other downloads do, and whose component times can
 * exceed their duration.
 */
const streamArb = fc
  .record({
    fromMs: fc.integer({ min: -3000, max: DURATION_MS }),
    ms: fc.nat(3000),
    source: fc.constantFrom('peer', 'seeder', 'origin'),
    outcome: fc.constantFrom('complete', 'corrupt', 'failed'),
    limitMs: fc.nat(2000),
    verifyMs: fc.nat(2000),
    writeMs: fc.nat(2000),
  })
  .map(({ fromMs, ms, ...more }) => streamEvent(fromMs, fromMs + ms, more));

const attribute = (streams: readonly StreamEvent[], facts: Partial<AttributionInputs> = {}) =>
  attributeTime(streams, {
    beganMs: 0,
    endedMs: DURATION_MS,
    readerMs: 0,
    linkBytesPerSecond: undefined,
    isDirect: false,
    pressure: [],
    ...facts,
  });
const under = (kinds: Partial<Pressure>) => ({
  pressure: [{ fromMs: 0, toMs: DURATION_MS, streamCpu: 0, anyCpu: 0, budget: 0, ...kinds }],
});
const starved = under({ streamCpu: 1, anyCpu: 1 });
const always = (more: Partial<StreamEvent>): StreamEvent => streamEvent(0, DURATION_MS, more);

test('the times per cause are non-negative and sum to the duration, and the timeline has no gaps', async () => {
  const partArb = fc.nat(100).map((percent) => percent / 100);
  const factsArb = fc.record({
    readerMs: fc.nat(20_000),
    linkBytesPerSecond: fc.constantFrom(undefined, 1e3, 1e9),
    isDirect: fc.boolean(),
    pressure: fc.array(fc.tuple(partArb, partArb, partArb), { maxLength: 12 }).map((all) =>
      all.map(([streamCpu, anyCpu, budget], i) => ({
        fromMs: i * 900,
        toMs: (i + 1) * 900,
        streamCpu,
        anyCpu,
        budget,
      })),
    ),
  });
  await fc.assert(
    fc.property(fc.array(streamArb, { maxLength: 30 }), factsArb, (streams, facts) => {
      const { waits, parts } = attribute(streams, facts);
      expect(causes.reduce((sum, cause) => sum + waits[cause], 0)).toBeCloseTo(DURATION_MS, 3);
      expect(Math.min(...Object.values(waits))).toBeGreaterThanOrEqual(0);
      expect([...parts.map(({ fromMs }) => fromMs), DURATION_MS]).toEqual([0, ...parts.map(({ toMs }) => toMs)]);
    }),
  );
});

test('time attribution does not depend on the order of the streams', async () => {
  await fc.assert(
    fc.property(fc.array(streamArb, { maxLength: 20 }), (streams) => {
      const [one, other] = [attribute(streams).waits, attribute(streams.toReversed()).waits];
      for (const cause of causes) expect(other[cause]).toBeCloseTo(one[cause], 3);
    }),
  );
});

describe('main cause attribution', () => {
  const cases: readonly (readonly [string, Cause, readonly StreamEvent[], Partial<AttributionInputs>?])[] = [
    ['streams wait for the disk', 'disk', [always({ writeMs: 8000 }), always({ writeMs: 6000, source: 'seeder' })]],
    ['streams share a slow disk', 'disk', [1, 2, 3, 4].map(() => always({ writeMs: 2000 }))],
    ["this host's rate limit delays streams", 'budget', [always({ limitMs: 3000 })]],
    ['the link is saturated', 'link', [always({ source: 'seeder' })], { linkBytesPerSecond: 1e5 }],
    ['the seeder sends slowly', 'seeder', [always({ source: 'seeder', writeMs: 900 })], { linkBytesPerSecond: 1e9 }],
    ['the origin rate limit is low', 'budget', [always({ source: 'origin', limitMs: 8000 })]],
    ['peers send slowly', 'peer', [always({}), always({})]],
    ['streams deliver corrupt data', 'bad', [always({ outcome: 'corrupt' }), streamEvent(0, 1000)]],
    ['no host can send the missing data', 'nobody', [streamEvent(0, 100), streamEvent(9900, DURATION_MS)]],
    ['the client stops reading', 'reader', [streamEvent(0, 1000)], { readerMs: 8000 }],
    ['hashing dominates', 'cpu', [always({ verifyMs: 7000 })]],
    ['CPU starvation makes peers look slow', 'cpu', [always({}), always({ source: 'seeder' })], starved],
    ['CPU starvation makes the disk look slow', 'cpu', [always({ writeMs: 9000 })], starved],
    [
      'a CPU-starved daemon still saturates its link',
      'link',
      [always({ verifyMs: 7000 })],
      { ...starved, linkBytesPerSecond: 1e5 },
    ],
    ['a CPU-starved daemon still reaches its rate limit', 'budget', [always({ limitMs: 3000 })], starved],
    ['a copying thread is CPU-starved', 'cpu', [], under({ anyCpu: 1 })],
    ['a CPU-starved thread does not delay the streams', 'peer', [always({})], under({ anyCpu: 1 })],
    [
      'a direct read waits on the origin rate limit',
      'budget',
      [],
      { isDirect: true, ...under({ budget: 0.9, streamCpu: 1 }) },
    ],
    ['only another download waits on the origin rate limit', 'peer', [always({})], under({ budget: 1 })],
    ['the lookup takes a long time', 'connecting', [streamEvent(9000, 9900)]],
    ['the image is fully cached', 'assembling', []],
    ['the entire image is read from the origin', 'origin', [], { isDirect: true }],
    ['the rest of the image is read from the origin', 'origin', [streamEvent(100, 2000)], { isDirect: true }],
  ];
  test.for(cases)('identifies the bottleneck when %s', ([, cause, streams, facts]) => {
    const { waits } = attribute(streams, facts);
    expect(causes.reduce((most, one) => (waits[one] > waits[most] ? one : most))).toBe(cause);
  });
});
