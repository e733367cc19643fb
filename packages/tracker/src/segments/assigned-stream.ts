import { chunkLength, hasChunk, segmentChunks } from '@quarry/content';
import type { ChunkSet, PackDescriptor, SegmentResult, SegmentStream, SourceKind } from '@quarry/content';
import type { StreamRequest, StreamState } from './stream-request.ts';
import type { StreamEvent } from './fetcher-port.ts';
import type { Provenance, RunningFetch } from './running-fetch.ts';
import type { Assignment, StreamProgress } from './segment-messages.ts';

/** A new stream needs about this time to begin, with the tracker's answer and a new connection. */
const RESTART_MS = 50;

/** The chunks of a new stream, and their source. */
export interface StreamPlan extends Omit<StreamRequest, 'keepsStream'> {
  readonly assignment: Assignment;
  readonly descriptor: PackDescriptor;
  readonly source: SourceKind;
}

/** One stream that the tracker has assigned, from the assignment until its last chunk is present. */
export class AssignedStream {
  readonly plan: StreamPlan;
  readonly abort: AbortController = new AbortController();
  readonly ended: PromiseWithResolvers<void> = Promise.withResolvers();
  /** The fetches that have received chunks from it. */
  readonly served: Set<RunningFetch> = new Set();
  /** Undefined while an earlier stream of the segment ends. */
  transfer: SegmentStream | undefined;
  /** See `StreamState.waitedAtMs`. */
  waitedAtMs: number | undefined;
  /** Whether a reader waited for it at the last decision. */
  isAwaited = false;
  /** Whether the cache had all its chunks at the last tick. */
  wasOvertaken = false;
  readonly #beganAtMs: number;
  /** Plain bytes that this stream is to bring, and that the first of the streams that it replaces was to bring. */
  readonly #bytes: number;
  readonly #totalBytes: number;
  #countedBytes = 0;
  #countedWireBytes = 0;

  constructor(plan: StreamPlan, replaced: AssignedStream | undefined, nowMs: number) {
    this.plan = plan;
    this.#beganAtMs = nowMs;
    this.#bytes = plan.chunks.reduce((sum, chunk) => sum + chunkLength(plan.descriptor, chunk), 0);
    this.#totalBytes = Math.max(this.#bytes, replaced ? replaced.#totalBytes : 0);
  }

  /** The chunks that it has yet to bring. */
  left(present: ChunkSet | undefined): readonly number[] {
    const { chunks, isInMemory } = this.plan;
    return isInMemory || !present ? chunks : chunks.filter((chunk) => !hasChunk(present, chunk));
  }

  state(present: ChunkSet | undefined, nowMs: number): StreamState {
    const { chunks, urgent, isInMemory, assignment } = this.plan;
    const left = this.left(present);
    const chunksPerMs = (chunks.length - left.length) / Math.max(RESTART_MS, nowMs - this.#beganAtMs);
    const served = assignment.isWhole ? [...this.served] : [];
    return {
      left,
      soonCount: Math.floor(chunksPerMs * RESTART_MS),
      urgent,
      waitedAtMs: this.isAwaited ? nowMs : this.waitedAtMs,
      isInMemory,
      relayedFor: served.flatMap(({ priority, hasFailed }) => (hasFailed || priority === 'urgent' ? [] : priority)),
    };
  }

  /** Notes whether a reader waits for the stream now. The first reader makes it urgent. */
  setAwaited(isAwaited: boolean, nowMs: number): void {
    if (isAwaited && this.waitedAtMs === undefined) this.transfer?.prioritise?.();
    if (isAwaited || this.isAwaited) this.waitedAtMs = nowMs;
    this.isAwaited = isAwaited;
  }

  /** Returns the plain bytes since the last call. Undefined: nothing has arrived, not even a part of a chunk. */
  takeBytes(): number | undefined {
    const bytes = Math.max(0, (this.transfer?.receivedBytes() ?? 0) - this.#countedBytes);
    const wireBytes = this.transfer?.soFar?.().wireBytes ?? 0;
    if (bytes === 0 && wireBytes === this.#countedWireBytes) return undefined;
    this.#countedBytes += bytes;
    this.#countedWireBytes = wireBytes;
    return bytes;
  }

  /** As of the last `takeBytes`. */
  provenance(): Provenance {
    // The bytes on the wire include chunks that are incomplete.
    const isMeasured = this.#countedWireBytes > 0 && this.#countedBytes > 0;
    const wireShare = isMeasured ? Math.min(1, this.#countedWireBytes / this.#countedBytes) : 1;
    return { source: this.plan.source, wireShare };
  }

  /** As of the last `takeBytes`. */
  progress(present: ChunkSet | undefined): StreamProgress {
    const { assignment, descriptor } = this.plan;
    const { first, count } = segmentChunks(descriptor.chunkCount, assignment.segment);
    // The tracker soon replaces an urgent stream that stands still. On a slow link one chunk takes longer than that.
    const partBytes = this.waitedAtMs === undefined ? 0 : Math.min(this.#countedWireBytes, this.#bytes - 1);
    const leftBytes = Math.max(0, this.#bytes - Math.max(this.#countedBytes, partBytes));
    const permille = Math.floor(1000 * (1 - leftBytes / Math.max(1, this.#totalBytes)));
    return { ...assignment, permille, position: (this.left(present)[0] ?? first + count) - first };
  }

  eventOf(result: SegmentResult, nowMs: number): StreamEvent {
    const { assignment, source } = this.plan;
    const times = { beganAtMs: this.#beganAtMs, endedAtMs: nowMs };
    return { ...result, ...times, segment: assignment.segment, source, from: assignment.source };
  }
}
