import { countChunks } from '@quarry/content';
import type { VerifiedPiece } from '@quarry/content';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { MAX_YIELD_MS, QUIET_MS } from '../../src/segments/priority-gate.ts';
import { CHUNK_BYTES, CHUNKS, fillInBackground, GIVE_UP_MS, MBIT, SEGMENT, startLinkCluster } from './link-cluster.ts';
import type { LinkCluster, LinkHost } from './link-cluster.ts';

const urgent = { priority: 'urgent' } as const;
const linkMs = (chunks: number, mbits: number): number => (1000 * chunks * CHUNK_BYTES) / (mbits * MBIT);
const boundMs = (mbits: number): number => 2 * linkMs(1, mbits) + 200;
/** Long enough for streams to start, but too short for a background fill to finish. */
const warmUpMs = (mbits: number): number => 30 + linkMs(24, mbits);

/** Reads like qemu-img: 2 MiB at a time, with a read-ahead window that grows to 32 MiB. */
async function readInOrder({ clock }: LinkCluster, host: LinkHost, end: number): Promise<void> {
  const step = 32;
  let aheadEnd = 0;
  for (let at = 0; at < end; at += step) {
    const windowEnd = Math.min(end, at + step + Math.min(2 * SEGMENT, 4 * (at + step)));
    if (windowEnd - aheadEnd >= aheadEnd - at || (windowEnd === end && aheadEnd < end)) {
      const from = Math.max(aheadEnd, at + step);
      void host.fetch(from, windowEnd - from, { priority: 'readAhead' });
      aheadEnd = windowEnd;
    }
    await host.fetch(at, step, urgent);
    await clock.sleep(0.5);
  }
}

describe('urgent chunk latency (bound: twice the transmission time plus 200 ms)', () => {
  /** Half of the chunks lie in the segments that background streams fetch first. */
  const reads = fc.array(fc.oneof(fc.nat(4 * SEGMENT), fc.nat(CHUNKS - SEGMENT)), { minLength: 3, maxLength: 3 });

  test.each([1, 20, 100, 1000])(
    'meets the latency bound while background work saturates a %d Mbit/s link',
    async (mbits) => {
      const check = async (chunks: number[], hasHolder: boolean): Promise<void> => {
        const { host, clock, time } = await startLinkCluster([
          { bytesPerSecond: mbits * MBIT },
          { has: hasHolder ? CHUNKS : 0 },
        ]);
        void fillInBackground(host);
        await clock.advance(warmUpMs(mbits));
        for (const chunk of chunks) {
          expect(host.arriving.size).toBeGreaterThan(1);
          expect(await time(host.fetch(host.firstMissing(chunk), 1, urgent))).toBeLessThan(boundMs(mbits));
          await clock.advance(QUIET_MS + 30);
        }
      };
      await fc.assert(fc.property(reads, fc.boolean(), check), { numRuns: 4 });
    },
  );

  describe.each([0, 125, 250, 375])('slow links, with reads starting %d ms into a chunk', (phaseMs) => {
    const timeReads = async ({ host, clock, time }: LinkCluster): Promise<number[]> => {
      const timesMs: number[] = [];
      for (const chunk of [0, 519, 3000, 0, 2000]) {
        timesMs.push(await time(host.fetch(host.firstMissing(chunk), 1, urgent)));
        await clock.advance(QUIET_MS + 30);
      }
      return timesMs;
    };

    test.each([
      [0.5, 25_200],
      [1, 12_600],
      [1, 550],
    ])('meets the latency bound on a saturated slow link (%d Mbit/s, saturated for %d ms)', async (mbits, fullMs) => {
      const cluster = await startLinkCluster([{ bytesPerSecond: mbits * MBIT }, { has: CHUNKS }]);
      void fillInBackground(cluster.host);
      await cluster.clock.advance(fullMs + phaseMs);
      expect(Math.max(...(await timeReads(cluster)))).toBeLessThan(boundMs(mbits));
    });

    test('meets the latency bound on a link that has slowed down, once the earlier data has drained', async () => {
      const cluster = await startLinkCluster([{ bytesPerSecond: 100 * MBIT }, { has: CHUNKS }]);
      const { host, clock } = cluster;
      void fillInBackground(host);
      await clock.advance(1500);
      host.down.bytesPerSecond = MBIT;
      await clock.advance(warmUpMs(1) + phaseMs);
      const [, ...laterMs] = await timeReads(cluster);
      expect(Math.max(...laterMs)).toBeLessThan(boundMs(1));
    });
  });

  test.each([1, 100])(
    "meets the latency bound while background fetches saturate the seeder's %d Mbit/s upload limit",
    async (mbits) => {
      const { host, nodes, clock, time } = await startLinkCluster([{}, {}, {}], { uploadLimit: mbits * MBIT });
      for (const [at, node] of nodes.entries())
        void node.fetch(at * 4 * SEGMENT, 4 * SEGMENT, { priority: 'background' });
      await clock.advance(warmUpMs(mbits));
      // The first of these chunks is the next one in a running stream.
      for (const chunk of [host.firstMissing(0), 200, 4000])
        expect(await time(host.fetch(chunk, 1, urgent))).toBeLessThan(boundMs(mbits));
    },
  );

  test("delivers an urgent chunk promptly while another reader's read-ahead saturates the link", async () => {
    const { host, time } = await startLinkCluster([{ bytesPerSecond: 20 * MBIT }]);
    void host.fetch(1, 2 * SEGMENT, { priority: 'readAhead' });
    await time(host.fetch(0, 1, urgent));
    expect(await time(host.fetch(3000, 1, urgent))).toBeLessThan(linkMs(1, 20) + 100);
    expect(host.requests[0]?.chunks && countChunks(host.requests[0].chunks)).toBe(SEGMENT);
  });
});

describe('source selection for urgent chunks', () => {
  test('assigns an urgent source within one round trip, even right after another read', async () => {
    const { host, time } = await startLinkCluster([{}]);
    const boot = async (): Promise<void> => {
      for (let read = 0; read < 100; read += 1) await host.fetch(read * 37, 1, urgent);
    };
    // One millisecond each for the round trips to the tracker and to the source.
    expect(await time(boot())).toBeLessThan(100 * (2.1 + linkMs(1, 1000)));
  });

  test('prefers a node that has the segment or the chunk, and otherwise uses the seeder', async () => {
    const { host, time } = await startLinkCluster([{}, { has: SEGMENT + 10 }]);
    const sources: string[] = [];
    for (const chunk of [5, SEGMENT + 5, SEGMENT + 15, 3 * SEGMENT]) {
      const fetch = host.fetch(chunk, 1, urgent);
      expect(await time(fetch)).toBeLessThan(10);
      sources.push(...Object.entries((await fetch).bytesBySource).flatMap(([kind, bytes]) => (bytes ? kind : [])));
    }
    expect(sources).toEqual(['peer', 'peer', 'seeder', 'seeder']);
  });

  test('skips a relay that has not received the urgent chunk yet', async () => {
    const { host, nodes, clock, time } = await startLinkCluster([{}, { bytesPerSecond: 20 * MBIT }]);
    void nodes[1]?.fetch(0, SEGMENT);
    await clock.advance(600);
    const [early, late] = [host.fetch(2, 1, urgent), clock.sleep(100).then(() => host.fetch(200, 1, urgent))];
    expect(await time(late)).toBeLessThan(110);
    expect([(await early).bytesBySource.peer, (await late).bytesBySource.seeder]).toEqual([CHUNK_BYTES, CHUNK_BYTES]);
  });

  test('replaces a stalled urgent source within a second, and does not try it first for the next read', async () => {
    const { host, nodes, time, suspended } = await startLinkCluster([{}, { has: CHUNKS }]);
    (nodes[1] as LinkHost).isStalled = true;
    expect(await time(host.fetch(7, 1, urgent))).toBeLessThan(1000);
    expect(await time(host.fetch(700, 1, urgent))).toBeLessThan(10);
    expect(suspended()).toEqual([]);
  });

  test.each([30, 1000])(
    'replaces a stalled urgent source within a second after %d ms of background work',
    async (fillMs) => {
      const { host, nodes, clock, time } = await startLinkCluster([{ bytesPerSecond: 100 * MBIT }, { has: CHUNKS }]);
      void fillInBackground(host);
      await time(host.fetch(4000, 1, urgent));
      await clock.advance(QUIET_MS + fillMs);
      (nodes[1] as LinkHost).isStalled = true;
      expect(await time(host.fetch(3000, 1, urgent))).toBeLessThan(1000);
    },
  );

  test('replaces a stalled urgent source within a second while other readers keep canceling', async () => {
    const { host, nodes, clock, time } = await startLinkCluster([{ bytesPerSecond: 100 * MBIT }, { has: CHUNKS }]);
    await time(host.fetch(4000, 1, urgent));
    (nodes[1] as LinkHost).isStalled = true;
    const giveUp = async (): Promise<void> => {
      for (let read = 0; read < 30; read += 1) {
        const abort = new AbortController();
        clock.after(100, () => abort.abort());
        await Promise.allSettled([host.fetch(0, SEGMENT, { signal: abort.signal }), clock.sleep(110)]);
      }
    };
    void giveUp();
    expect(await time(host.fetch(3000, 1, urgent))).toBeLessThan(1000);
  });

  test('starts an urgent stream without a free slot on the reader or the source', async () => {
    const { host, nodes, clock, time } = await startLinkCluster([{ bytesPerSecond: 100 * MBIT }, { has: CHUNKS }]);
    void host.fetch(0, 8 * SEGMENT);
    await clock.advance(100);
    expect(await time(host.fetch(4000, 1, urgent))).toBeLessThan(6 * linkMs(1, 100) + 5);
    expect(host.requests.map(({ source }) => source.peer)).toEqual(Array(5).fill(nodes[1]?.peer));
    expect(host.abortedStreams).toBe(0);
  });

  test('serves urgent chunks from hosts whose guests read the same chunks concurrently or earlier', async () => {
    const { nodes, seeder, time } = await startLinkCluster(Array(8).fill({}));
    const boot = async (host: LinkHost): Promise<void> => {
      for (let read = 0; read < 40; read += 1) await host.fetch(read * 101, 2, urgent);
    };
    await time(Promise.all(nodes.map(boot)));
    expect(seeder.sentBytes / (80 * CHUNK_BYTES)).toBeLessThan(2);
  });
});

describe('sequential reads in small ranges', () => {
  test('serves a sequential reader from a stream that is already running', async () => {
    const { host, clock, time } = await startLinkCluster([{ bytesPerSecond: 20 * MBIT }]);
    void host.fetch(0, SEGMENT, { priority: 'background' });
    await clock.advance(200);
    const read = async (): Promise<void> => {
      for (let chunk = 0; chunk < SEGMENT; chunk += 1) await host.fetch(chunk, 1, urgent).then(() => clock.sleep(1));
    };
    await time(read());
    expect(host.requests.length).toBe(1);
  });

  test.each([20, 1000])('saturates a %d Mbit/s link with about one stream per segment', async (mbits) => {
    const cluster = await startLinkCluster([{ bytesPerSecond: mbits * MBIT }]);
    const { host, time } = cluster;
    expect(await time(readInOrder(cluster, host, 4 * SEGMENT))).toBeLessThan(1.05 * linkMs(4 * SEGMENT, mbits));
    expect(host.requests.length).toBeLessThanOrEqual(6);
    expect(host.abortedStreams).toBe(0);
  });

  test.each([0, 30, 400])(
    'reads the data from the seeder about once if eight hosts start %d ms apart',
    async (gapMs) => {
      const cluster = await startLinkCluster(Array(8).fill({}));
      const { nodes, seeder, clock, time } = cluster;
      const end = 6 * SEGMENT;
      const reads = nodes.map((node, at) => clock.sleep(at * gapMs).then(() => readInOrder(cluster, node, end)));
      expect(await time(Promise.all(reads))).toBeLessThan(7 * gapMs + 2 * linkMs(end, 1000));
      expect(seeder.sentBytes / (end * CHUNK_BYTES)).toBeLessThan(1.2);
    },
  );
});

describe('background work', () => {
  test('pauses a background fetch for a normal fetch without timing out, and then completes it', async () => {
    const { host, clock, time } = await startLinkCluster([{ bytesPerSecond: 10 * MBIT }]);
    const fill = host.fetch(0, 32, { priority: 'background' });
    await clock.advance(200);
    const tookMs = await time(host.fetch(4 * SEGMENT, 2 * SEGMENT));
    expect(tookMs).toBeGreaterThan(GIVE_UP_MS);
    expect(tookMs).toBeLessThan(linkMs(2 * SEGMENT, 10) + 100);
    await time(fill);
    expect((await fill).bytesBySource).toEqual({ local: 0, peer: 0, seeder: 32 * CHUNK_BYTES, origin: 0 });
  });

  test.each(['urgent', 'normal', 'readAhead'] as const)(
    'does not pause a background fetch for a fetch that has no source (priority %s)',
    async (priority) => {
      const { host, time } = await startLinkCluster([{}], { has: SEGMENT });
      const hopeless = host.fetch(2 * SEGMENT, 1, { priority });
      hopeless.catch(() => {});
      expect(await time(host.fetch(0, SEGMENT, { priority: 'background' }))).toBeLessThan(QUIET_MS + 500);
      await expect(time(hopeless)).rejects.toMatchObject({ code: 'SWARM_NO_SOURCE' });
    },
  );

  test.each([200, 900, 1050])('completes a background fetch despite an urgent read every %d ms', async (gapMs) => {
    const { host, clock, time } = await startLinkCluster([{ bytesPerSecond: 100 * MBIT }]);
    const read = async (): Promise<void> => {
      for (let chunk = 8 * SEGMENT; ; chunk += 1) await host.fetch(chunk, 1, urgent).then(() => clock.sleep(gapMs));
    };
    void read();
    const fill = host.fetch(0, 2 * SEGMENT, { priority: 'background' });
    expect(await time(fill)).toBeLessThan(MAX_YIELD_MS + 3 * linkMs(2 * SEGMENT, 100));
  });

  test('neither penalizes a relay whose background fetch pauses nor blocks the hosts that read from it', async () => {
    const { host, nodes, clock, time, suspended } = await startLinkCluster(
      Array(4).fill({ bytesPerSecond: 100 * MBIT }),
    );
    const others = nodes.slice(1);
    void host.fetch(0, SEGMENT, { priority: 'background' });
    await clock.advance(20);
    const fills = Promise.all(others.map((node) => node.fetch(0, SEGMENT, { priority: 'background' })));
    await clock.advance(300);
    expect(others.some(({ requests }) => requests[0]?.source.peer === host.peer)).toBe(true);
    void host.fetch(8 * SEGMENT, 4 * SEGMENT);
    expect(await time(fills)).toBeLessThan(2.2 * linkMs(SEGMENT, 100));
    expect(suspended()).toEqual([]);
  });
});

test.each(['full', 'failing', 'lost', 'hanging'] as const)(
  'receives urgent chunks into memory if the cache is %s',
  async (fault) => {
    const { host, time, suspended } = await startLinkCluster([{}, { has: CHUNKS }]);
    host.cache = fault;
    const pieces: VerifiedPiece[] = [];
    const fetch = host.fetch(SEGMENT - 2, 5, { ...urgent, onUncached: (piece) => void pieces.push(piece) });
    expect(await time(fetch)).toBeLessThan(10);
    expect(pieces.map(({ piece, mask, bytes }) => [piece, mask, bytes.length / CHUNK_BYTES])).toEqual([
      [15, 0b11 << 14, 2],
      [16, 0b111, 3],
    ]);
    expect((await fetch).fetchedBytes).toBe(5 * CHUNK_BYTES);
    expect(suspended()).toEqual([]);
    if (fault !== 'hanging') await expect(time(host.fetch(0, 1, urgent))).rejects.toThrow();
  },
);

test('receives a chunk into memory even if a stream is writing it to the cache at the same moment', async () => {
  const { host, time } = await startLinkCluster([{}]);
  const pieces: VerifiedPiece[] = [];
  const fetch = Promise.withResolvers<unknown>();
  // Start the fetch just before the fetcher is notified of the chunk.
  const listeners = [...host.listeners];
  host.listeners.clear();
  host.listeners.add((...event) => {
    fetch.resolve(host.fetch(0, 1, { ...urgent, onUncached: (piece) => void pieces.push(piece) }));
    for (const listener of listeners) listener(...event);
  });
  await time(Promise.all([host.fetch(0, 1), fetch.promise]));
  expect(pieces.length).toBe(1);
});

test('finishes arbitrary fetches on several hosts, with random aborts, and leaks no streams', async () => {
  const anyFetch = fc.record({
    host: fc.nat(2),
    first: fc.nat(2 * SEGMENT),
    count: fc.oneof(fc.integer({ min: 1, max: 4 }), fc.integer({ min: 1, max: SEGMENT })),
    priority: fc.constantFrom('urgent', 'urgent', 'normal', 'readAhead', 'background'),
    atMs: fc.nat(200),
    abortMs: fc.option(fc.nat(100), { freq: 2 }),
  });
  await fc.assert(
    fc.property(fc.array(anyFetch, { minLength: 8, maxLength: 24 }), async (all) => {
      const { nodes, clock, time, suspended } = await startLinkCluster([{}, {}, {}]);
      const fetches = all.map(async ({ host: at, first, count, priority, atMs, abortMs }) => {
        const host = nodes[at] as LinkHost;
        const abort = new AbortController();
        await clock.sleep(atMs);
        if (abortMs !== null) clock.after(abortMs, () => abort.abort());
        const report = await host.fetch(first, count, { priority, signal: abort.signal }).catch((error: unknown) => {
          if (error !== abort.signal.reason) throw error;
        });
        if (!report) return;
        expect(host.firstMissing(first)).toBeGreaterThanOrEqual(first + count);
        // A chunk that another fetch on the same host was also missing may be counted as local.
        const { local, peer, seeder } = report.bytesBySource;
        expect(local + peer + seeder).toBe(report.wantedBytes);
      });
      expect(await time(Promise.all(fetches))).toBeLessThan(8000);
      await clock.advance(3000);
      for (const { fetcher, arriving } of nodes) expect([fetcher.stats().streams, arriving.size]).toEqual([0, 0]);
      expect(suspended()).toEqual([]);
    }),
    { numRuns: 12, endOnFailure: true },
  );
});
