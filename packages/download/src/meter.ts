import type { Observations } from './states.ts';
import type { ClusterSource } from './resolver.ts';

/**
 * Minimum amount of data that resets the idle timer, so that a peer cannot keep a caller waiting by trickling single
 * bytes.
 */
const MOVE_BYTES = 16 * 1024;

/** Measures how much data each source of a download delivers, and how long the download waits for it. */
export class Meter {
  /** Bytes delivered from the cache. `originBytes` counts bytes received from the origin without a manifest. */
  cacheBytes = 0;
  originBytes = 0;
  /** Time spent waiting without data from any source (`silentMs`), and on the origin rate limit (`queuedMs`). */
  silentMs = 0;
  queuedMs = 0;
  #localBytes = 0;
  #seen = { swarmBytes: 0, originBytes: 0, spreads: 0 };

  /** Returns the activity since the last call. Data that was already cached is attributed to the swarm. */
  observe(
    sources: readonly ClusterSource[],
    { source, waitedMs, isQueued }: Pick<Observations, 'source' | 'waitedMs'> & { readonly isQueued: boolean },
  ): Omit<Observations, 'remainingBytes'> {
    const fetchedBytes = sources.reduce((sum, each) => sum + each.arrivedBytes(), 0);
    const scans = sources.flatMap(({ origin }) => origin?.scan ?? []);
    const allOriginBytes = scans.reduce((sum, scan) => sum + scan.receivedBytes, this.originBytes);
    const cachedOriginBytes = scans.reduce((sum, scan) => sum + scan.cachedBytes, 0);
    this.#localBytes = Math.max(this.#localBytes, this.cacheBytes - fetchedBytes - cachedOriginBytes);
    const before = this.#seen;
    const spreads = sources.at(-1)?.spreads ?? 0;
    const now = { swarmBytes: this.#localBytes + fetchedBytes, originBytes: allOriginBytes, spreads };
    this.#seen = now;
    const swarmBytes = now.swarmBytes - before.swarmBytes;
    const originBytes = now.originBytes - before.originBytes;
    const hasMoved = Math.floor(now.swarmBytes / MOVE_BYTES) > Math.floor(before.swarmBytes / MOVE_BYTES);
    if (!isQueued && source !== 'seeder') this.silentMs += waitedMs;
    if (isQueued) this.queuedMs += waitedMs;
    if (originBytes > 0) this.queuedMs = 0;
    if (originBytes > 0 || hasMoved) this.silentMs = 0;
    return { source, waitedMs, swarmBytes, originBytes, hasSpread: spreads > before.spreads };
  }
}
