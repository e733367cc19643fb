/**
 * The origin scan is the only reader of a file's origin. The tracker assigns segments in pack order, but a Glance store
 * without range support can only send the entire file. The scan therefore reads in file order and caches every wanted
 * chunk that it encounters on the way to an assigned one, so later assignments find their chunks already cached.
 */
import { hasChunk, maskedBytes, pieceMask } from '@quarry/content';
import type { OriginSource, PackCache, VerifiedPiece } from '@quarry/content';
import { CodedError, errorCode, unlessAborted, type Abortable } from '@quarry/runtime';
import { OriginCursor } from '../direct/origin-cursor.ts';
import type { OriginRequestDeps } from '../direct/origin-request.ts';
import { piecesOf } from '../direct/verified-steps.ts';
import { endOfNearbyChunks, filterRun, firstMissing, type ChunkRun } from './chunk-runs.ts';

interface OriginScanDeps extends Omit<OriginRequestDeps, 'onBytes'> {
  readonly cache: Pick<PackCache, 'readable' | 'writePiece'>;
}

/** An active fetch of the file. */
interface Fetch {
  /** Returns the chunks that the fetch needs, in file order. Called the first time that the origin is needed. */
  readonly findRuns: () => Promise<readonly ChunkRun[]>;
  readonly onBytes: (bytes: number) => void;
  readonly onCacheError: (error: unknown) => void;
}

/** Chunks that the tracker has told this host to read from the origin. */
interface Assignment extends PromiseWithResolvers<void> {
  readonly runs: readonly ChunkRun[];
  readonly onBytes: ((bytes: number) => void) | undefined;
}

/** Idle time after which a request releases its limiter slot, which could otherwise block other reads indefinitely. */
const IDLE_MS = 3000;
/** Maximum number of pending disk writes. Beyond this, chunks from a direct read are not cached. */
const MAX_WRITES = 16;
const REPLANNED = new Error('the set of chunks needed from Glance has changed');

export class OriginScan {
  readonly cursor: OriginCursor;
  /** Total bytes received from the origin. `cachedBytes` is the portion that was not already in the cache. */
  receivedBytes = 0;
  cachedBytes = 0;
  /**
   * Offset up to which the file's only reader has consumed the data. Earlier data is not read again, even if it is not
   * cached.
   */
  deliveredTo = 0;
  readonly #deps: OriginScanDeps;
  readonly #fetches = new Map<Fetch, Promise<readonly ChunkRun[]> | undefined>();
  readonly #assignments = new Set<Assignment>();
  readonly #writes = new Set<Promise<unknown>>();
  #running = new AbortController();
  #wasAssigned = false;
  #isDirect = false;
  #isClosed = false;

  constructor(deps: OriginScanDeps) {
    this.#deps = deps;
    this.cursor = new OriginCursor({ ...deps, onBytes: (bytes) => this.#count(bytes) });
  }

  /** Whether the origin is being read on behalf of a fetch, because some chunks are not available from any host. */
  get isFilling(): boolean {
    return !this.#isDirect && (this.#assignments.size > 0 || this.cursor.isReading);
  }

  /** Registers a fetch with the scan until the returned object is disposed. */
  join(fetch: Fetch): OriginSource & Disposable {
    this.#fetches.set(fetch, undefined);
    this.#replan();
    return {
      fill: async (pack, chunks, { signal, onBytes }) => {
        const ofPack = (await this.#runsOf(fetch)).filter(({ descriptor }) => descriptor.id === pack);
        const runs = ofPack.flatMap((run) => filterRun(run, (chunk) => hasChunk(chunks, chunk)));
        await this.#assign({ ...Promise.withResolvers(), runs, onBytes }, { signal });
      },
      [Symbol.dispose]: () => {
        this.#fetches.delete(fetch);
        this.#replan();
      },
    };
  }

  /**
   * Sets whether a download is reading directly from the origin. While it is, the scan stops and leaves the cursor to
   * that download.
   */
  setDirect(isDirect: boolean): void {
    if (isDirect === this.#isDirect) return;
    this.#isDirect = isDirect;
    this.#replan();
  }

  /** Caches chunks read from the origin. Never rejects: a cache error aborts the active fetches instead. */
  async write(pieces: readonly VerifiedPiece[]): Promise<void> {
    const { cache } = this.#deps;
    if (this.#writes.size >= MAX_WRITES || this.#isClosed) return;
    for (const { descriptor, piece, mask } of pieces) {
      const cached = cache.readable(descriptor.id);
      const cachedMask = cached ? pieceMask(cached, piece, descriptor.chunksPerPiece) : 0;
      this.cachedBytes += maskedBytes(descriptor, piece, mask & ~cachedMask);
    }
    const writing = Promise.all(pieces.map((piece) => cache.writePiece(piece))).then(
      () => this.#endAssignments(),
      (error: unknown) => {
        this.#running.abort(error);
        for (const { onCacheError } of this.#fetches.keys()) onCacheError(error);
      },
    );
    this.#writes.add(writing);
    await writing;
    this.#writes.delete(writing);
  }

  /** Resolves once the scan no longer uses the cache. Never rejects. */
  async close(): Promise<void> {
    this.#isClosed = true;
    this.#replan();
    this.cursor.close();
    await Promise.all(this.#writes);
  }

  async #assign(assignment: Assignment, { signal }: Abortable): Promise<void> {
    signal.throwIfAborted();
    this.#wasAssigned = true;
    this.#assignments.add(assignment);
    this.#replan();
    try {
      await unlessAborted(assignment.promise, { signal });
    } finally {
      this.#assignments.delete(assignment);
      this.#replan();
    }
  }

  #replan(): void {
    this.#running.abort(REPLANNED);
    if (this.#isDirect || this.#isClosed) return;
    this.#running = new AbortController();
    const { signal } = this.#running;
    this.#run({ signal }).catch((error: unknown) => {
      if (signal.aborted) return;
      if (errorCode(error) === 'ORIGIN_NO_RANGE' && !this.cursor.canRange) return this.#replan();
      this.cursor.close();
      for (const { reject } of this.#assignments) reject(error);
      this.#assignments.clear();
    });
  }

  async #run({ signal }: Abortable): Promise<void> {
    const { cache, clock } = this.#deps;
    const { cursor } = this;
    const fetches = this.#wasAssigned ? [...this.#fetches.keys()] : [];
    const wanted = await Promise.all(fetches.map((fetch) => this.#runsOf(fetch)));
    const assigned = Array.from(this.#assignments, ({ runs }) => runs);
    await Promise.all(this.#writes);
    this.#endAssignments();
    while (!signal.aborted) {
      const run = this.#nextRun(wanted, assigned);
      if (!run) break;
      const bytes = await cursor.read(run, () => endOfNearbyChunks(cache, assigned, run.to), { signal });
      signal.throwIfAborted();
      await this.write(piecesOf({ ...run, at: 0, length: bytes.length }, bytes));
      if (firstMissing(cache, [[run]], 0))
        throw new CodedError('SWARM_NO_SOURCE', 'the cache is not accepting more chunks');
    }
    // Pause repeatedly, because an aborted read can still acquire its limiter slot later.
    while (cursor.rest) {
      await clock.sleep(IDLE_MS, { signal });
      cursor.pause();
    }
  }

  #nextRun(wanted: (readonly ChunkRun[])[], assigned: (readonly ChunkRun[])[]): ChunkRun | undefined {
    const { cursor } = this;
    const { rest } = cursor;
    const findFrom = (lists: typeof wanted, from: number): ChunkRun | undefined =>
      firstMissing(this.#deps.cache, lists, Math.max(from, this.deliveredTo));
    // Without range support, keep reading instead of waiting for assignments. If a proxy closed the idle request, the
    // next request would restart at byte 0.
    const ahead = rest && findFrom(cursor.canRange ? assigned : wanted, rest.from);
    const target = rest && ahead && ahead.to <= rest.to ? ahead : findFrom(assigned, 0);
    if (!target) return undefined;
    const onTheWay = findFrom(wanted, cursor.startFor(target));
    return onTheWay && onTheWay.from < target.from ? onTheWay : target;
  }

  #endAssignments(): void {
    const { cache } = this.#deps;
    for (const { runs, resolve, reject } of this.#assignments) {
      if (!firstMissing(cache, [runs], 0)) resolve();
      else if (!this.#isDirect && !firstMissing(cache, [runs], this.deliveredTo))
        reject(new CodedError('SWARM_NO_SOURCE', 'the download is already past these chunks', { canRetry: true }));
    }
  }

  #runsOf(fetch: Fetch): Promise<readonly ChunkRun[]> {
    const runs = this.#fetches.get(fetch) ?? fetch.findRuns().catch(() => []); // the fetch fails with the same error
    if (this.#fetches.has(fetch)) this.#fetches.set(fetch, runs);
    return runs;
  }

  #count(bytes: number): void {
    const [oldest] = this.#assignments;
    this.receivedBytes += bytes;
    oldest?.onBytes?.(bytes);
    for (const { onBytes } of this.#fetches.keys()) onBytes(bytes);
  }
}
