/** Decides how many transfer threads run, and which of them takes a stream. All functions are pure. */

export const MAX_THREADS = 4;

/** The plain bytes that all threads together have sent and received. */
export interface Load {
  readonly atMs: number;
  readonly totalBytes: number;
  /** Older bytes count less. At a steady rate, these are the bytes of `LOAD_WINDOW_MS`. */
  readonly recentBytes: number;
  /** The last time at which `recentBytes` has reached `HEAVY_BYTES`. */
  readonly heavyAtMs: number;
}

export const NO_LOAD: Load = { atMs: -Infinity, totalBytes: 0, recentBytes: 0, heavyAtMs: -Infinity };

const LOAD_WINDOW_MS = 1000;
/** A thread costs 14 MiB and a tenth of a second to start. So a small image or a slow link starts none. */
const HEAVY_BYTES = 32 * 2 ** 20;
/** After this time without heavy load, only the first thread takes new streams and connections. */
const SPREAD_MS = 30_000;
/** After this time the other threads may end. All their handshakes have finished or timed out by then. */
const KEEP_MS = 60_000;

export function loadAt(before: Load, atMs: number, totalBytes: number): Load {
  const windows = (atMs - before.atMs) / LOAD_WINDOW_MS;
  // After a long pause of the caller, only the last window of the added bytes counts.
  const addedBytes = (totalBytes - before.totalBytes) / Math.max(1, windows);
  const recentBytes = Math.exp(-windows) * before.recentBytes + addedBytes;
  return { atMs, totalBytes, recentBytes, heavyAtMs: recentBytes >= HEAVY_BYTES ? atMs : before.heavyAtMs };
}

/**
 * Number of threads up to which new ones start now. A stream stays on its thread, so one stream needs only one.
 * Half of the cores remain for the guests and for Nova.
 */
export function threadsWanted({ recentBytes }: Load, streams: number, cores: number): number {
  return recentBytes >= HEAVY_BYTES ? Math.max(1, Math.min(MAX_THREADS, streams, Math.floor(cores / 2))) : 1;
}

/** Whether new work goes to all threads. */
export function isSpreading({ atMs, heavyAtMs }: Load): boolean {
  return atMs - heavyAtMs < SPREAD_MS;
}

export interface ThreadUse {
  /** Number of streams that the thread receives or sends now. */
  readonly streams: number;
  /** Number of authenticated connections that other hosts have opened. */
  readonly connections: number;
}

/** Whether a thread other than the first one may end now. */
export function mayEnd({ atMs, heavyAtMs }: Load, { streams, connections }: ThreadUse): boolean {
  return atMs - heavyAtMs >= KEEP_MS && streams === 0 && connections === 0;
}

/**
 * Returns the thread with the fewest streams. For a connection, the fewest connections come next, because each may
 * bring a stream at any time. Among equal threads the earliest in the list wins.
 */
export function leastUsed<T extends ThreadUse>(threads: readonly T[], work: 'stream' | 'connection'): T | undefined {
  const byConnections = (a: T, b: T): number => (work === 'connection' ? a.connections - b.connections : 0);
  return threads.toSorted((a, b) => a.streams - b.streams || byConnections(a, b))[0];
}

/**
 * Whether a connection should leave its thread before its next answer. That costs a handshake, so another thread must
 * have less than half of the streams.
 * @param open the threads that take new work
 */
export function shouldMove(own: ThreadUse, open: readonly ThreadUse[]): boolean {
  return !open.includes(own) || open.some(({ streams }) => 2 * streams < own.streams);
}
