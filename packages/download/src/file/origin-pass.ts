/**
 * The one reader of a file's origin. The tracker assigns segments in the order of packs, but a store without ranges
 * sends only the whole file. So the pass reads in the order of the file, and caches each wanted chunk on its way to an
 * assigned one. An assignment that comes later then finds its chunks present.
 */
import { hasChunk, maskedBytes, pieceMask } from '@quarry/content';
import type { OriginSource, PackCache, VerifiedPiece } from '@quarry/content';
import { CodedError, errorCode, unlessAborted, type Abortable } from '@quarry/runtime';
import { OriginCursor } from '../direct/origin-cursor.ts';
import type { OriginRequestDeps } from '../direct/origin-request.ts';
import { piecesOf } from '../direct/verified-steps.ts';
import { endOfNeighbours, filterRun, firstMissing, type ChunkRun } from './chunk-runs.ts';

interface OriginPassDeps extends Omit<OriginRequestDeps, 'onBytes'> {
  readonly cache: Pick<PackCache, 'readable' | 'writePiece'>;
}

/** A running fetch of the file. */
interface Fetch {
  /** Called when the origin is needed for the first time. */
  readonly findRuns: () => Promise<readonly ChunkRun[]>;
  readonly onBytes: (bytes: number) => void;
  readonly onCacheError: (error: unknown) => void;
}

/** Chunks that the tracker has assigned to the origin. */
interface Assignment extends PromiseWithResolvers<void> {
  readonly runs: readonly ChunkRun[];
  readonly onBytes: ((bytes: number) => void) | undefined;
}

/** Time after which an unused request frees its slot in the limit. Other reads could wait for it for ever. */
const IDLE_MS = 3000;
/** Maximum number of writes that wait for the disk. Further chunks of a direct read are not cached. */
const MAX_WRITES = 16;
const REPLANNED = new Error('other chunks are needed from Glance');

export class OriginPass {
  readonly cursor: OriginCursor;
  /** Bytes that the origin has sent, and the part of them that was new to the cache. */
  receivedBytes = 0;
  cachedBytes = 0;
  /** The file's only reader has the bytes before this offset. They are not read again, even if the cache lacks them. */
  deliveredTo = 0;
  readonly #deps: OriginPassDeps;
  readonly #fetches = new Map<Fetch, Promise<readonly ChunkRun[]> | undefined>();
  readonly #assignments = new Set<Assignment>();
  readonly #writes = new Set<Promise<unknown>>();
  #running = new AbortController();
  #wasAssigned = false;
  #isDirect = false;
  #isClosed = false;

  constructor(deps: OriginPassDeps) {
    this.#deps = deps;
    this.cursor = new OriginCursor({ ...deps, onBytes: (bytes) => this.#count(bytes) });
  }

  /** Whether the origin is read for a fetch, because no host has some chunks. */
  get isFilling(): boolean {
    return !this.#isDirect && (this.#assignments.size > 0 || this.cursor.isReading);
  }

  /** Registers a fetch until the result is disposed. */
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

  /** While a download reads the origin directly, it alone moves the cursor. */
  setDirect(isDirect: boolean): void {
    if (isDirect === this.#isDirect) return;
    this.#isDirect = isDirect;
    this.#replan();
  }

  /** Caches chunks from the origin. Never rejects: an error of the cache ends the running fetches. */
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

  /** Resolves when the pass no longer uses the cache. Never rejects. */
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
      const bytes = await cursor.read(run, () => endOfNeighbours(cache, assigned, run.to), { signal });
      signal.throwIfAborted();
      await this.write(piecesOf({ ...run, at: 0, length: bytes.length }, bytes));
      if (firstMissing(cache, [[run]], 0)) throw new CodedError('SWARM_NO_SOURCE', 'the cache takes no more chunks');
    }
    // A read that was aborted can get its slot later.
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
    // Without ranges, a request does not wait for assignments: if a proxy closed it, the next would begin at byte 0.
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
        reject(new CodedError('SWARM_NO_SOURCE', 'the download has passed these chunks', { canRetry: true }));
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
