/** Tracks this host's running fetches: which chunks they are missing, and when they complete or fail. */
import { addAll, createChunkSet, hasChunk, segmentCount } from '@quarry/content';
import type { ChunkSet, FetchPriority, PackDescriptor, PackId, PieceWant, VerifiedPiece } from '@quarry/content';
import type { Clock } from '@quarry/runtime';
import { setMembership } from '../set-membership.ts';
import { PRIORITIES } from './priority-gate.ts';
import type { MissingInSegment } from './stream-request.ts';
import { LOCAL, type Provenance, type RunningFetch } from './running-fetch.ts';
import type { SegmentId } from './segment-messages.ts';
import { chunksIn } from './segment-sets.ts';

/**
 * A fetch that has received nothing for this long no longer pauses lower-priority fetches, because its source may
 * itself be paused.
 */
const IDLE_MS = 5000;

export interface MissingInPack {
  readonly descriptor: PackDescriptor;
  inSegment(segment: number): MissingInSegment;
}

export class FetchTable {
  /** The running fetches, oldest first. */
  readonly all: Set<RunningFetch> = new Set();
  readonly #clock: Clock;
  readonly #onChange: (fetch: RunningFetch) => void;
  /** Needed segments for which the tracker has no source. */
  readonly #unavailable = new Map<PackId, Set<number>>();

  /** `onChange` is called when a fetch completes or fails. */
  constructor(clock: Clock, onChange: (fetch: RunningFetch) => void) {
    this.#clock = clock;
    this.#onChange = onChange;
  }

  needing(id: SegmentId): RunningFetch[] {
    return [...this.all].filter((fetch) => fetch.needs(id));
  }

  /** The chunks of the pack that fetches are missing. Undefined if no fetch wants the pack. */
  missingOf(pack: PackId): MissingInPack | undefined {
    const sets: Partial<Record<keyof MissingInSegment, ChunkSet>> = {};
    let descriptor: PackDescriptor | undefined;
    for (const fetch of this.all) {
      const entry = fetch.packs.get(pack);
      if (!entry) continue;
      descriptor = entry.descriptor;
      const kind = fetch.isUncached ? 'uncached' : fetch.priority;
      addAll((sets[kind] ??= createChunkSet(descriptor.chunkCount)), entry.missing);
    }
    const inSegment = (segment: number): MissingInSegment => ({
      uncached: chunksIn(sets.uncached, segment),
      urgent: chunksIn(sets.urgent, segment),
      normal: chunksIn(sets.normal, segment),
      readAhead: chunksIn(sets.readAhead, segment),
      background: chunksIn(sets.background, segment),
    });
    return descriptor && { descriptor, inSegment };
  }

  /**
   * Whether all of these chunks can be read from an origin. Each fetch's origin can supply only that fetch's chunks.
   */
  haveOrigin(pack: PackId, chunks: readonly number[]): boolean {
    const sets = [...this.all].flatMap((fetch) => (fetch.hasOrigin && fetch.packs.get(pack)?.missing) || []);
    return chunks.every((chunk) => sets.some((set) => hasChunk(set, chunk)));
  }

  /** Whether only background fetches want the pack. */
  isBackground(pack: PackId): boolean {
    return this.all.values().every(({ priority, packs }) => priority === 'background' || !packs.has(pack));
  }

  /** The priorities of the fetches that are receiving data or are about to. */
  activePriorities(): Set<FetchPriority> {
    const nowMs = this.#clock.now();
    const isActive = (fetch: RunningFetch): boolean => nowMs - fetch.receivedAtMs < IDLE_MS && this.#hasSource(fetch);
    return new Set([...this.all].filter(isActive).map(({ priority }) => priority));
  }

  isUnavailable({ pack, segment }: SegmentId): boolean {
    return this.#unavailable.get(pack)?.has(segment) === true;
  }

  setUnavailable({ pack, segment }: SegmentId, isUnavailable: boolean): void {
    const segments = this.#unavailable.get(pack) ?? new Set<number>();
    setMembership(segments, segment, isUnavailable);
    if (segments.size > 0) this.#unavailable.set(pack, segments);
    else this.#unavailable.delete(pack);
  }

  /** Clears the unavailable flag on the pack's segments that no fetch needs anymore. */
  forgetUnneeded(pack: PackId): void {
    for (const segment of this.#unavailable.get(pack) ?? [])
      if (this.needing({ pack, segment }).length === 0) this.setUnavailable({ pack, segment }, false);
  }

  /** Whether any segment that the fetch needs is unavailable. */
  lacksSource(fetch: RunningFetch): boolean {
    const hasUnavailable = (pack: PackId): boolean =>
      [...(this.#unavailable.get(pack) ?? [])].some((segment) => fetch.needs({ pack, segment }));
    return fetch.packs.keys().some(hasUnavailable);
  }

  #hasSource(fetch: RunningFetch): boolean {
    if (this.#unavailable.size === 0) return true;
    for (const [pack, { descriptor }] of fetch.packs)
      for (let segment = 0; segment < segmentCount(descriptor.chunkCount); segment += 1)
        if (!this.isUnavailable({ pack, segment }) && fetch.needs({ pack, segment })) return true;
    return false;
  }

  /**
   * Records newly cached chunks and returns the fetches that were missing them. In-memory fetches are skipped, because
   * they still need the data.
   */
  arrived(pack: PackId, want: PieceWant, from: Provenance): RunningFetch[] {
    const served = [...this.all].filter((fetch) => !fetch.isUncached && fetch.lacking(pack, want) !== 0);
    creditOnce(served, pack, want, from);
    for (const fetch of served) this.#advanced(fetch);
    return served;
  }

  /** Records chunks that were received into memory. Resolves when no fetch is using their buffer anymore. */
  arrivedUncached(piece: VerifiedPiece, from: Provenance): Promise<unknown> {
    const pack = piece.descriptor.id;
    const served = [...this.all].filter((fetch) => fetch.isUncached && fetch.lacking(pack, piece) !== 0);
    creditOnce(served, pack, piece, from);
    const uses: Promise<void>[] = [];
    for (const fetch of served) {
      try {
        uses.push(Promise.resolve(fetch.options.onUncached?.(piece)));
        this.#advanced(fetch);
      } catch (error) {
        this.fail(fetch, error);
      }
    }
    return Promise.allSettled(uses);
  }

  /**
   * Called when an upload or a copy has written chunks, or the cache has dropped some. `present` is undefined if the
   * pack was deleted.
   */
  cacheChanged(pack: PackId, present: ChunkSet | undefined): void {
    for (const fetch of this.all) {
      if (!fetch.packs.has(pack) || fetch.isUncached) continue;
      if (!present) this.giveUp(fetch, 'The image was deleted');
      else if (fetch.cacheChanged(pack, present)) this.#advanced(fetch);
    }
  }

  fail(fetch: RunningFetch, error: unknown): void {
    if (!this.all.delete(fetch)) return;
    fetch.hasFailed = true;
    fetch.result.reject(error);
    this.#onChange(fetch);
  }

  /** Fails the fetch with SWARM_NO_SOURCE. `why` is a sentence without a final period. */
  giveUp(fetch: RunningFetch, why: string): void {
    this.fail(fetch, fetch.noSourceError(why));
  }

  #advanced(fetch: RunningFetch): void {
    fetch.movedAtMs = this.#clock.now();
    fetch.receivedAtMs = fetch.movedAtMs;
    if (!fetch.isComplete || !this.all.delete(fetch)) return;
    fetch.result.resolve();
    this.#onChange(fetch);
  }
}

/**
 * Credits the chunks to the fetches. Each chunk is transferred only once, so only the highest-priority fetch that was
 * missing it counts it as coming from `from`. The other fetches count it as local.
 */
function creditOnce(fetches: readonly RunningFetch[], pack: PackId, want: PieceWant, from: Provenance): void {
  let uncounted = want.mask;
  const rankOf = ({ priority }: RunningFetch): number => PRIORITIES.indexOf(priority);
  for (const fetch of fetches.toSorted((a, b) => rankOf(a) - rankOf(b))) {
    const lacking = fetch.lacking(pack, want);
    fetch.arrived(pack, { piece: want.piece, mask: uncounted }, from);
    fetch.arrived(pack, want, LOCAL);
    uncounted &= ~lacking;
  }
}
