/** Pure functions that decide how many transfer threads to run, and which thread handles a stream. */

export const MAX_THREADS = 4;

/** The uncompressed bytes sent and received by all threads combined. */
export interface Load {
  readonly atMs: number;
  readonly totalBytes: number;
  /** An exponentially decaying sum. At a steady rate, it equals the bytes transferred in `LOAD_WINDOW_MS`. */
  readonly recentBytes: number;
  /** The last time that `recentBytes` reached `HEAVY_BYTES`. */
  readonly heavyAtMs: number;
}

export const NO_LOAD: Load = { atMs: -Infinity, totalBytes: 0, recentBytes: 0, heavyAtMs: -Infinity };

const LOAD_WINDOW_MS = 1000;
/**
 * The load at which additional threads start. Starting one costs 14 MiB and a tenth of a second, which is not
 * worthwhile for a small image or a slow link.
 */
const HEAVY_BYTES = 32 * 2 ** 20;
/** After this long without heavy load, new streams and connections go only to the first thread. */
const SPREAD_MS = 30_000;
/**
 * After this long without heavy load, the additional threads can stop. The margin over `SPREAD_MS` lets their pending
 * handshakes finish or time out.
 */
const KEEP_MS = 60_000;

export function loadAt(before: Load, atMs: number, totalBytes: number): Load {
  const windows = (atMs - before.atMs) / LOAD_WINDOW_MS;
  // After a long gap between calls, count only the last window's share of the added bytes.
  const addedBytes = (totalBytes - before.totalBytes) / Math.max(1, windows);
  const recentBytes = Math.exp(-windows) * before.recentBytes + addedBytes;
  return { atMs, totalBytes, recentBytes, heavyAtMs: recentBytes >= HEAVY_BYTES ? atMs : before.heavyAtMs };
}

/**
 * The number of threads to scale up to. A stream stays on one thread, so there is no need for more threads than
 * streams. Half of the CPU cores are left for the guests and Nova.
 */
export function threadsWanted({ recentBytes }: Load, streams: number, cores: number): number {
  return recentBytes >= HEAVY_BYTES ? Math.max(1, Math.min(MAX_THREADS, streams, Math.floor(cores / 2))) : 1;
}

/** Whether new work is spread across all threads. */
export function isSpreading({ atMs, heavyAtMs }: Load): boolean {
  return atMs - heavyAtMs < SPREAD_MS;
}

export interface ThreadUse {
  /** The number of streams that the thread is currently receiving or sending. */
  readonly streams: number;
  /** The number of authenticated inbound connections. */
  readonly connections: number;
}

/** Whether an additional thread (any but the first) can be stopped now. */
export function mayEnd({ atMs, heavyAtMs }: Load, { streams, connections }: ThreadUse): boolean {
  return atMs - heavyAtMs >= KEEP_MS && streams === 0 && connections === 0;
}

/**
 * Returns the thread with the fewest streams. When placing a connection, ties are broken by the number of connections,
 * because each can start a stream at any time. Remaining ties go to the earliest thread in the list.
 */
export function leastUsed<T extends ThreadUse>(threads: readonly T[], work: 'stream' | 'connection'): T | undefined {
  const byConnections = (a: T, b: T): number => (work === 'connection' ? a.connections - b.connections : 0);
  return threads.toSorted((a, b) => a.streams - b.streams || byConnections(a, b))[0];
}

/**
 * Whether a connection should move to another thread before its next response. Moving costs a handshake, so the other
 * thread must have fewer than half as many streams.
 * @param open the threads that accept new work
 */
export function shouldMove(own: ThreadUse, open: readonly ThreadUse[]): boolean {
  return !open.includes(own) || open.some(({ streams }) => 2 * streams < own.streams);
}
