import { addAll, addChunk, createChunkSet, minus, plainBytesOf } from '@quarry/content';
import { CodedError } from '@quarry/runtime';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { propertyRuns } from '../../../test/setup/property-runs.ts';
import { createFetchCluster, pack, wholePack } from './support/fetch-cluster.ts';
import type { FetchHost } from './support/fetch-cluster.ts';

const PIECES = pack.descriptor.pieceCount;

async function startStorm(isSeeded = true) {
  const cluster = createFetchCluster();
  const seeder = await cluster.start('s', { role: 'seeder', isFull: isSeeded });
  const nodes = await Promise.all(Array.from('abcde').map((name) => cluster.start(name)));
  await cluster.clock.advance(4000);
  /** Advances the clock and resolves to each fetch's report or error, or 'running' if it has not finished. */
  const settle = async (fetches: readonly Promise<unknown>[], ms: number): Promise<unknown[]> => {
    const results: unknown[] = fetches.map(() => 'running');
    fetches.forEach(
      (fetch, at) => void fetch.catch((error: unknown) => error).then((result) => (results[at] = result)),
    );
    await cluster.clock.advance(ms);
    return results;
  };
  return { ...cluster, seeder, nodes, first: nodes[0] as FetchHost, settle };
}
const complete = expect.objectContaining({ fetchedBytes: pack.bytes.length, wantedBytes: pack.bytes.length });

describe('fetching segments', () => {
  test('reads each segment from the seeder once, regardless of how many hosts need it', async () => {
    const { seeder, nodes, settle } = await startStorm();
    const reports = await settle(
      nodes.map(({ fetcher }) => fetcher.fetch(wholePack)),
      5000,
    );
    expect(reports).toEqual(nodes.map(() => complete));
    expect(seeder.sentPieces).toBe(PIECES);
    expect(nodes.reduce((sum, { fetcher }) => sum + fetcher.stats().receivedBySource.seeder, 0)).toBe(
      pack.bytes.length,
    );
  });

  test('attributes each chunk to its source only once when fetches on one host overlap', async () => {
    const { chunkCount } = pack.descriptor;
    const anyFetch = fc.record({ atMs: fc.nat(300), first: fc.nat(chunkCount - 1), step: fc.constantFrom(1, 2, 7) });
    const property = fc.property(fc.array(anyFetch, { minLength: 2, maxLength: 4 }), async (chosen) => {
      const { first: host, settle, clock } = await startStorm();
      const all = createChunkSet(chunkCount);
      let seederBytes = 0;
      const fetches = chosen.map(async ({ atMs, first, step }) => {
        const chunks = createChunkSet(chunkCount);
        for (let chunk = first; chunk < chunkCount; chunk += step) addChunk(chunks, chunk);
        await clock.sleep(atMs);
        // Skip cached chunks: an earlier fetch's stream may have delivered an entire segment, including chunks that no
        // fetch wanted at the time.
        addAll(all, minus(chunks, host.cache.present(pack.descriptor.id) ?? createChunkSet(chunkCount)));
        const { bytesBySource } = await host.fetcher.fetch([{ pack: pack.descriptor.id, chunks }]);
        seederBytes += bytesBySource.seeder;
      });
      expect(await settle(fetches, 10_000)).toEqual(chosen.map(() => undefined));
      expect(seederBytes).toBe(plainBytesOf(pack.descriptor, all));
    });
    await fc.assert(property, { numRuns: propertyRuns(8) });
  });

  test('reads a segment that no host has from the origin only once per cluster', async () => {
    const { nodes, settle, origin, originFor } = await startStorm(false);
    const fetches = nodes.map(({ fetcher, cache }) => fetcher.fetch(wholePack, { origin: originFor({ cache }) }));
    expect(await settle(fetches, 10_000)).toEqual(nodes.map(() => complete));
    expect(origin.pieces).toBe(PIECES);
  });

  test('completes when the seeder dies at any point, with few duplicate reads from the origin', async () => {
    await fc.assert(
      fc.property(fc.integer({ min: 0, max: 900 }), async (ms) => {
        const { seeder, nodes, settle, origin, originFor, clock } = await startStorm();
        clock.after(ms, () => seeder.kill());
        const fetches = nodes.map(({ fetcher, cache }) => fetcher.fetch(wholePack, { origin: originFor({ cache }) }));
        expect(await settle(fetches, 20_000)).toEqual(nodes.map(() => complete));
        expect(seeder.sentPieces + origin.pieces).toBeLessThanOrEqual(1.3 * PIECES);
      }),
      { numRuns: propertyRuns(8), seed: 1 },
    );
  });

  test('keeps streams running when another tracker takes over', async () => {
    const { seeder, first, start, settle, clock } = await startStorm(false);
    const holder = await start('h', { isFull: true });
    holder.sends = 1000;
    await clock.advance(1000);
    clock.after(500, () => seeder.kill());
    expect(await settle([first.fetcher.fetch(wholePack)], 40_000)).toEqual([complete]);
    expect(first.abortedStreams).toBe(0);
  });

  test('bans a source that sends corrupt data, and fetches the segment elsewhere', async () => {
    const { first, start, settle, clock } = await startStorm();
    (await start('x', { isFull: true })).sends = 'corrupt';
    await clock.advance(1000);
    expect(await settle([first.fetcher.fetch(wholePack)], 5000)).toEqual([complete]);
    expect(new Set(first.banned)).toEqual(new Set(['x']));
  });

  test.each([1000, 5000, 1e9])('abandons a source that takes %d ms per piece', async (pieceMs) => {
    const { first, start, settle, clock } = await startStorm();
    (await start('x', { isFull: true })).sends = pieceMs;
    await clock.advance(1000);
    expect(await settle([first.fetcher.fetch(wholePack)], 12_000)).toEqual([complete]);
  });

  test('completes arbitrary overlapping fetches on one host, even if one of them is aborted', async () => {
    const want = fc.record({
      chunks: fc.uniqueArray(fc.nat(127), { minLength: 1, size: 'medium' }),
      atMs: fc.nat(600),
    });
    await fc.assert(
      fc.property(fc.array(want, { minLength: 1, maxLength: 4 }), fc.nat(600), async (wants, abortMs) => {
        const { first, settle, clock, isComplete } = await startStorm();
        const abort = new AbortController();
        clock.after(abortMs, () => abort.abort());
        first.fetcher.fetch(wholePack, abort).catch(() => {});
        const fetches = wants.map(async ({ chunks, atMs }) => {
          const set = createChunkSet(128);
          for (const chunk of chunks) addChunk(set, chunk);
          await clock.sleep(atMs);
          await first.fetcher.fetch([{ pack: pack.descriptor.id, chunks: set }]);
          return isComplete(first, set);
        });
        expect(await settle(fetches, 8000)).toEqual(wants.map(() => true));
        expect(first.fetcher.stats()).toMatchObject({ fetches: 0, streams: 0 });
      }),
      { numRuns: propertyRuns(15) },
    );
  });

  test('times out if no host has the chunks, and fails immediately if the origin refuses them', async () => {
    const { nodes, first, settle, origin, originFor } = await startStorm(false);
    origin.error = new CodedError('ORIGIN_NOT_FOUND', 'deleted');
    const fetches = [first.fetcher.fetch(wholePack, { origin: originFor(first) }), nodes[1]?.fetcher.fetch(wholePack)];
    const noSource = { code: 'SWARM_NO_SOURCE' };
    expect(await settle(fetches as Promise<unknown>[], 5000)).toMatchObject([
      { ...noSource, cause: origin.error },
      'running',
    ]);
    expect(await settle(fetches as Promise<unknown>[], 60_000)).toMatchObject([noSource, noSource]);
  });

  test("rejects with the cache's error when the disk is full", async () => {
    const { first, settle } = await startStorm();
    const full = new CodedError('CACHE_DISK_FULL', 'the disk is full');
    first.cache.writePiece = () => Promise.reject(full);
    expect(await settle([first.fetcher.fetch(wholePack)], 2000)).toEqual([full]);
  });
});

test('tracks which hosts have a pack, and drops a host that evicts it', async () => {
  const { first, nodes, settle, clock } = await startStorm();
  const holders = async (): Promise<unknown> => {
    const requested = nodes[1]?.fetcher.holdings(
      [{ pack: pack.descriptor.id, chunkCount: 128 }],
      new AbortController(),
    );
    await clock.advance(100);
    return [...((await requested)?.keys() ?? [])].sort();
  };
  await settle([first.fetcher.fetch(wholePack)], 5000);
  expect(await holders()).toEqual(['a', 's']);
  await first.cache.evict(0);
  await clock.advance(100);
  expect(await holders()).toEqual(['s']);
});
