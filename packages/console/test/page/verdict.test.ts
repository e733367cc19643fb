import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { NO_BOTTLENECK } from '@quarry/summaries';
import type { HostProgress, OriginTraffic } from '@quarry/summaries';
import { causeOf, slowestFirst, stateText } from '../../src/page/host-progress.ts';
import { currentVerdict, loadTestVerdict } from '../../src/page/verdict.ts';

const host = (more: Partial<HostProgress> = {}): HostProgress => ({
  host: 'a',
  zone: '',
  downloads: { running: 1, done: 0, failed: 0 },
  totalBytes: 100,
  bytesBySource: { local: 0, peer: 50, seeder: 0, origin: 0 },
  elapsedMs: 60_000,
  etaMs: null,
  cause: '',
  ...more,
});
const ended = (more: Partial<HostProgress> = {}): HostProgress =>
  host({ downloads: { running: 0, done: 1, failed: 0 }, ...more });
const steady = (rate: number, seconds = 60): number[] => Array.from({ length: seconds }, () => rate);
const store = (sentBytes: number[], limit: number | null, link: number | null = null): OriginTraffic => ({
  everyMs: 1000,
  sentBytes,
  deliveredBytes: [],
  limitBytesPerSecond: limit,
  linkBytesPerSecond: link,
});

describe('the bottleneck verdict', () => {
  test.for([
    [95, 100, 1000, undefined, 'The store is the bottleneck', '95% of its limit'],
    [95, 1000, 100, undefined, 'The store is the bottleneck', '95% of its link'],
    [40, 100, null, 'other', 'The store is not the bottleneck', '40% of its limit'],
    [300, 100, 1000, undefined, 'The store is not the bottleneck', '30% of its link'],
    [40, 100, null, 'store', 'The store may be the bottleneck', 'on 1 host mostly'],
    [0, 100, null, 'store', 'The store may be the bottleneck', 'on 1 host mostly'],
    [40, null, null, 'store', 'The store may be the bottleneck', 'on 1 host mostly'],
    [40, null, null, 'other', 'The store is probably not the bottleneck', 'do not wait'],
    [0, 100, null, undefined, 'No data is flowing', 'is sending nothing'],
    [40, null, null, undefined, 'Inconclusive', 'no limit'],
  ] as const)(
    'with store rate %s B/s, limit %s, link %s and host-reported bottleneck %s, reports "%s"',
    ([rate, limit, link, bottleneck, ...message]) => {
      const verdict = currentVerdict(store(steady(rate), limit, link), [host({ bottleneck })]);
      expect(verdict).toMatchObject({ headline: message[0], reason: expect.stringContaining(message[1]) });
    },
  );

  test('bases the verdict on the last few seconds, excluding the time before the storm', () => {
    expect(currentVerdict(store([...steady(100), ...steady(10, 10)], 100), [host()]).kind).toBe('free');
    expect(currentVerdict(store([...steady(0), 100, 100], 100), [host({ elapsedMs: 2500 })]).kind).toBe('full');
  });

  test('detects a saturated store even if no host reports a download', () => {
    expect(currentVerdict(store(steady(100), 100), []).kind).toBe('full');
  });

  test('does not claim that no data is flowing while hosts prefetch from each other', () => {
    for (const limit of [100, null])
      expect(currentVerdict(store(steady(0), limit), [host({ etaMs: 5000 })])).toEqual({
        kind: 'free',
        headline: 'The store is not the bottleneck',
        reason: 'it is sending nothing',
      });
  });

  test('is not inconclusive while a seeder reads in the background and no host is downloading', () => {
    expect(currentVerdict(store(steady(40), null), [ended()]).headline).toBe('No host is waiting for the store');
  });

  test("reports idle when nothing is downloading, and gives no verdict on the store from a single node's data", () => {
    expect(currentVerdict(store([...steady(100), 0], 100), [ended()]).kind).toBe('idle');
    expect(currentVerdict(store(steady(1), 100), [host()], false).headline).toBe('This host is downloading');
  });

  test.for([true, false])('counts the downloads that are waiting for a seeder (whole cluster: %s)', (isWhole) => {
    const waiting = host({ downloads: { running: 12, waiting: 12, done: 0, failed: 0 } });
    const { reason } = currentVerdict(store(steady(95), 100), [waiting], isWhole);
    expect(reason).toMatch(/; 12 downloads are waiting for a seeder$/);
    expect(stateText(waiting)).toMatch(/^still waiting for a seeder after /);
  });

  test.for([
    [100, 'The store was the bottleneck'],
    [40, 'The store was the bottleneck for 40% of the time'],
    [10, 'The store was not the bottleneck'],
  ] as const)('for a load test that saturates the store link for %i of 100 s, reports "%s"', ([seconds, headline]) => {
    const sent = [...steady(100, seconds), ...steady(0, 100 - seconds)];
    expect(loadTestVerdict(store(sent, null, 100), [ended()]).headline).toBe(headline);
  });

  test('never prints invalid numbers, and always reports a saturated store link as the bottleneck', async () => {
    const rate = fc.option(fc.nat(1000));
    const hosts = fc.array(
      fc.record({ elapsedMs: fc.nat(1e6), bottleneck: fc.constantFrom('store', 'other', undefined) }).map(host),
    );
    await fc.assert(
      fc.property(
        fc.oneof(fc.constant(0), fc.nat(1000)),
        fc.nat(30),
        rate,
        rate,
        hosts,
        (sent, seconds, limit, link, some) => {
          for (const verdictOf of [currentVerdict, loadTestVerdict]) {
            const { kind, headline, reason } = verdictOf(store(steady(sent, seconds), limit, link), some);
            expect(headline + reason).not.toMatch(
              /NaN|Infinity|undefined|null|\b0\sB|\b1 hosts|\b0 hosts|\b(\d+) of \1 host/,
            );
            if (link && sent >= link && seconds > 0) expect(kind).toBe('full');
          }
        },
      ),
    );
  });
});

test('ranks the host that will finish last as the slowest, not one that has just started', async () => {
  const nothing = { local: 0, peer: 0, seeder: 0, origin: 0 };
  const hosts = [
    host({ host: 'stuck', bytesBySource: nothing }),
    host({ host: 'slow', etaMs: 90_000 }),
    host({ host: 'half' }),
    host({ host: 'new', bytesBySource: nothing, elapsedMs: 100 }),
    ended({ host: 'failed', downloads: { running: 0, done: 0, failed: 1 }, elapsedMs: 5 }),
    ended({ host: 'late' }),
    ended({ host: 'early', elapsedMs: 1000 }),
  ];
  await fc.assert(
    fc.property(fc.shuffledSubarray(hosts, { minLength: hosts.length }), (shuffled) => {
      expect(slowestFirst(shuffled)).toEqual(hosts);
    }),
  );
  expect(hosts.map(stateText)[4]).toBe('1 download failed');
  const several = hosts.map((one) => stateText({ ...one, downloads: { running: 0, done: 3, failed: 0 } }));
  expect(several[0]).toMatch(/^3 downloads took /);
});

test("describes a host's progress without contradictions, whatever is known about its downloads", async () => {
  const amount = fc.oneof(fc.nat(2), fc.nat(1e9));
  const count = fc.nat(2);
  const hosts = fc.record({
    downloads: fc.record({ running: count, done: count, failed: count }),
    totalBytes: amount,
    bytesBySource: fc.record({ local: fc.constant(0), peer: amount, seeder: fc.constant(0), origin: fc.nat(1) }),
    elapsedMs: amount,
    etaMs: fc.option(amount),
  });
  await fc.assert(
    fc.property(hosts.map(host), (one) => {
      const { running, done, failed } = one.downloads;
      const text = stateText(one);
      expect(text).not.toMatch(/NaN|Infinity|undefined|null|^(0|100)% done|about 0|\b0\sB|\b[01] downloads/);
      expect(text.includes('failed')).toBe(failed > 0);
      expect(/took|within/.test(text)).toBe(running === 0 && failed === 0 && done > 0);
    }),
    { numRuns: 1000 },
  );
});

test('gives no cause for a host that nothing delayed, or whose cause is not known yet', () => {
  const causes = ['', NO_BOTTLENECK, 'slow peers', 'the disk is full.'];
  expect(causes.map((cause) => causeOf(host({ cause })))).toEqual([
    undefined,
    undefined,
    'slow peers',
    'the disk is full',
  ]);
});
