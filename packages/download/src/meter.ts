import type { Observations } from './states.ts';
import type { ClusterSource } from './resolver.ts';

/** Less than this does not end a silence, so that a peer that sends single bytes cannot keep a caller waiting. */
const MOVE_BYTES = 16 * 1024;

/** Counts what the sources of one download bring, and how long the download waits for them. */
export class Meter {
  /** Bytes delivered from the cache, and bytes received from the origin without a manifest. */
  cacheBytes = 0;
  originBytes = 0;
  /** Time waited without data from any source, without data from the origin, and for the limit. */
  silentMs = 0;
  originMs = 0;
  queuedMs = 0;
  #localBytes = 0;
  #seen = { swarmBytes: 0, originBytes: 0, spreads: 0 };

  /** Returns what has happened since the last call. Bytes that the cache had before count for the swarm. */
  observe(
    sources: readonly ClusterSource[],
    { source, waitedMs, isQueued }: Pick<Observations, 'source' | 'waitedMs'> & { readonly isQueued: boolean },
  ): Omit<Observations, 'remainingBytes'> {
    const fetchedBytes = sources.reduce((sum, each) => sum + each.arrivedBytes(), 0);
    const passes = sources.flatMap(({ origin }) => origin?.pass ?? []);
    const allOriginBytes = passes.reduce((sum, pass) => sum + pass.receivedBytes, this.originBytes);
    const cachedOriginBytes = passes.reduce((sum, pass) => sum + pass.cachedBytes, 0);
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
    else this.originMs += waitedMs;
    if (originBytes > 0) {
      this.originMs = 0;
      this.queuedMs = 0;
    }
    if (originBytes > 0 || hasMoved) this.silentMs = 0;
    return { source, waitedMs, swarmBytes, originBytes, hasSpread: spreads > before.spreads };
  }
}
