/** Applies `nextGate` and `decideRequest` to this host's fetches and streams. */
import { addPackSets, fullChunkSet, minus, segmentCount } from '@quarry/content';
import type { ChunkSet, PackId, PackCache } from '@quarry/content';
import type { Clock } from '@quarry/runtime';
import type { TrackerClient } from '../service.ts';
import { decideRequest, RETURN_MS } from './stream-request.ts';
import type { StreamRequest, MissingInSegment } from './stream-request.ts';
import type { AssignedStream, StreamPlan } from './assigned-stream.ts';
import type { FetchTable } from './fetch-table.ts';
import { NO_NEEDS, positionOf, segmentBytesOf, sharesOf } from './pack-needs.ts';
import type { PackNeeds, SegmentNeed } from './pack-needs.ts';
import type { RunningFetch } from './running-fetch.ts';
import type { Assignment, SegmentId } from './segment-messages.ts';
import { chunksIn, hasAnyIn, isWholeIn } from './segment-sets.ts';
import type { Streams } from './streams.ts';
import { firstGate, mayRun, nextGate } from './priority-gate.ts';

const NONE_MISSING: MissingInSegment = { uncached: [], urgent: [], normal: [], readAhead: [], background: [] };

interface PlannerDeps {
  readonly client: Pick<TrackerClient, 'isSeeder'>;
  readonly cache: Pick<PackCache, 'present'>;
  readonly clock: Clock;
}

export interface Review {
  /** The fetches that have just been paused or resumed. */
  readonly changed: readonly RunningFetch[];
  readonly unwanted: readonly AssignedStream[];
  /** When the next review is due if nothing else happens. */
  readonly nextAtMs: number | undefined;
}

export class Planner {
  readonly #deps: PlannerDeps;
  readonly #fetches: FetchTable;
  readonly #streams: Streams;
  #gate = firstGate;

  constructor(deps: PlannerDeps, fetches: FetchTable, streams: Streams) {
    this.#deps = deps;
    this.#fetches = fetches;
    this.#streams = streams;
  }

  isPaused({ priority }: RunningFetch): boolean {
    return !mayRun(priority, this.#gate);
  }

  /** Decides which fetches are paused, and which streams must stop. */
  review(): Review {
    const { cache, clock } = this.#deps;
    const nowMs = clock.now();
    const before = this.#gate;
    const gate = nextGate(before, this.#fetches.activePriorities(), nowMs);
    this.#gate = gate;
    const unwanted: AssignedStream[] = [];
    let nextAtMs = gate.changesAtMs ?? Infinity;
    for (const stream of this.#streams.current()) {
      const { assignment } = stream.plan;
      const request = decideRequest(
        this.#missingOf(assignment),
        stream.state(cache.present(assignment.pack), nowMs),
        gate,
      );
      if (request.keepsStream) stream.setAwaited(request.urgent.length > 0, nowMs);
      else unwanted.push(stream);
      const returnsAtMs = (stream.waitedAtMs ?? -Infinity) + RETURN_MS;
      if (gate.isUrgentWaiting && !stream.isAwaited && returnsAtMs > nowMs) nextAtMs = Math.min(nextAtMs, returnsAtMs);
    }
    const changed = [...this.#fetches.all].filter(
      ({ priority }) => mayRun(priority, before) !== mayRun(priority, gate),
    );
    return { changed, unwanted, nextAtMs: nextAtMs < Infinity ? nextAtMs : undefined };
  }

  /** Returns the request that a new stream for the segment would make. */
  requestOf(id: SegmentId): StreamRequest {
    return decideRequest(this.#missingOf(id), undefined, this.#gate);
  }

  /** Returns undefined if this host is not requesting any chunks of the segment. */
  planOf(assignment: Assignment): StreamPlan | undefined {
    const { client, cache } = this.#deps;
    const { pack, segment, source: from, isWhole } = assignment;
    const missingInPack = this.#fetches.missingOf(pack);
    if (!missingInPack) return undefined;
    const { descriptor } = missingInPack;
    const missing = missingInPack.inSegment(segment);
    const { urgent, isInMemory, chunks: requested } = decideRequest(missing, undefined, this.#gate);
    const present = cache.present(pack);
    if (requested.length === 0 || (isInMemory && from === undefined)) return undefined;
    const takesAll = isWhole && from !== undefined && urgent.length === 0 && present !== undefined;
    const chunks = takesAll ? chunksIn(minus(fullChunkSet(descriptor.chunkCount), present), segment) : requested;
    const plan = { assignment, descriptor, chunks, urgent, isInMemory };
    if (from === undefined) return { ...plan, source: 'origin' };
    return { ...plan, source: client.isSeeder(from) ? 'seeder' : 'peer' };
  }

  /**
   * Lists the segments of all packs that need a stream. Every status report calls this, so unlike `needsOf`, it does not
   * list their chunks.
   */
  waitingSegments(): SegmentId[] {
    const missing = new Map<PackId, ChunkSet>();
    for (const fetch of this.#fetches.all)
      if (!this.isPaused(fetch))
        addPackSets(missing, new Map(Array.from(fetch.packs, ([pack, entry]) => [pack, entry.missing])));
    return [...missing].flatMap(([pack, chunks]) =>
      Array.from({ length: segmentCount(chunks.chunkCount) }, (_, segment) => ({ pack, segment })).filter(
        (id) => hasAnyIn(chunks, id.segment) && !this.#streams.get(id),
      ),
    );
  }

  /** Lists the pack's segments that have a stream or need one. */
  needsOf(pack: PackId): PackNeeds {
    const missing = this.#fetches.missingOf(pack);
    const streamed = this.#streams.current().find(({ plan }) => plan.assignment.pack === pack);
    const descriptor = missing?.descriptor ?? streamed?.plan.descriptor;
    if (!descriptor) return NO_NEEDS;
    const present = this.#deps.cache.present(pack);
    const segments: SegmentNeed[] = [];
    const requested: number[] = [];
    for (let segment = 0; segment < segmentCount(descriptor.chunkCount); segment += 1) {
      const request = decideRequest(missing?.inSegment(segment) ?? NONE_MISSING, undefined, this.#gate);
      const stream = this.#streams.get({ pack, segment });
      requested.push(...request.chunks);
      if (stream) {
        const { urgent, isInMemory } = stream.plan;
        if (!isInMemory && present && isWholeIn(present, segment)) continue;
        const shares = sharesOf(descriptor, segment, { chunks: stream.left(present), isInMemory }, present);
        // A reader that attached to a running stream is not waiting behind other chunks, so its position is 0.
        const position = stream.waitedAtMs === undefined ? undefined : (positionOf(descriptor, urgent) ?? 0);
        segments.push({ segment, ...shares, position, hasStream: true });
      } else if (request.chunks.length > 0) {
        const position = positionOf(descriptor, request.urgent);
        segments.push({ segment, ...sharesOf(descriptor, segment, request, present), position, hasStream: false });
      }
    }
    const hasOrigin = requested.length > 0 && this.#fetches.haveOrigin(pack, requested);
    return {
      segments,
      segmentBytes: segmentBytesOf(descriptor),
      hasOrigin,
      isBackground: this.#fetches.isBackground(pack),
    };
  }

  #missingOf({ pack, segment }: SegmentId): MissingInSegment {
    return this.#fetches.missingOf(pack)?.inSegment(segment) ?? NONE_MISSING;
  }
}
