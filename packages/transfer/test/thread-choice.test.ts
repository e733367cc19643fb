import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { isSpreading, leastUsed, loadAt, mayEnd, NO_LOAD, shouldMove, threadsWanted } from '../src/thread-choice.ts';
import type { Load } from '../src/thread-choice.ts';

const MIB = 2 ** 20;
const IDLE = { streams: 0, connections: 0 };
const gapsMs = fc.array(fc.integer({ min: 1, max: 10_000 }), { minLength: 1, maxLength: 200, size: 'max' });

/** Returns the load after each gap, at a steady rate. */
function loadsAt(bytesPerSecond: number, gaps: readonly number[]): Load[] {
  let load = loadAt(NO_LOAD, 0, 0);
  return gaps.map((ms) => (load = loadAt(load, load.atMs + ms, load.totalBytes + (ms * bytesPerSecond) / 1000)));
}

test('starts no additional thread for a 100 Mbit/s link, however rarely the load is measured', async () => {
  await fc.assert(
    fc.property(gapsMs, (gaps) => loadsAt(100e6 / 8, gaps).every((load) => threadsWanted(load, 12, 64) === 1)),
  );
});

test('starts no additional thread for a small image, however fast it arrives', () => {
  expect(threadsWanted(loadAt(loadAt(NO_LOAD, 0, 0), 1, 30 * MIB), 4, 64)).toBe(1);
});

test('starts one thread per stream, up to four, within half a second on a 1 Gbit/s link', () => {
  const load = loadsAt(1e9 / 8, [100, 100, 100, 100]).at(-1) ?? NO_LOAD;
  expect([1, 3, 4, 100].map((streams) => threadsWanted(load, streams, 64))).toEqual([1, 3, 4, 4]);
  expect([1, 2, 5, 8].map((cores) => threadsWanted(load, 100, cores))).toEqual([1, 1, 2, 4]);
});

test('drains a thread for longer than the handshake timeout before stopping it, and never stops one in use', async () => {
  const heavy = loadAt(loadAt(NO_LOAD, 0, 0), 0, 100 * MIB);
  const after = (ms: number): Load => loadAt(heavy, ms, heavy.totalBytes);
  await fc.assert(fc.property(fc.nat(100_000), (ms) => !(isSpreading(after(ms)) && mayEnd(after(ms + 20_000), IDLE))));
  const uses = [IDLE, { ...IDLE, streams: 1 }, { ...IDLE, connections: 1 }];
  expect(uses.map((use) => mayEnd(after(60_000), use))).toEqual([true, false, false]);
});

test('rebalances connections to a stable state in which no thread is idle while another has two streams', async () => {
  await fc.assert(
    fc.property(fc.array(fc.nat(20), { minLength: 4, maxLength: 4 }), (counts) => {
      const threads = counts.map((count) => ({ streams: count, connections: count }));
      const add = (thread: (typeof threads)[number], count: number): void => {
        thread.streams += count;
        thread.connections += count;
      };
      let moves = 0;
      for (let round = 0; round < 100; round += 1) {
        for (const thread of threads.filter(({ streams }) => streams > 0)) {
          add(thread, -1);
          const moved = shouldMove(thread, threads) ? leastUsed(threads, 'connection') : undefined;
          add(moved ?? thread, 1);
          if (moved) moves += 1;
        }
      }
      const streams = threads.map((thread) => thread.streams);
      expect(Math.max(...streams)).toBeLessThanOrEqual(2 * Math.min(...streams) + 1);
      expect(moves).toBeLessThanOrEqual(streams.reduce((sum, count) => sum + count));
    }),
  );
});
