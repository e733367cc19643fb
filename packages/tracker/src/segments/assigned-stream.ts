import { chunkLength, hasChunk, maskedBytes, segmentChunks } from '@quarry/content';
import type { ChunkSet, PackDescriptor, PieceWant, SegmentResult, SegmentStream, SourceKind } from '@quarry/content';
import type { StreamRequest, StreamState } from './stream-request.ts';
import type { StreamEvent } from './fetcher-port.ts';
import { LOCAL, type Provenance, type RunningFetch } from './running-fetch.ts';
import { REPORT_MS, type Assignment, type StreamProgress } from './segment-messages.ts';

/** Approximate time to start a new stream, including the tracker's response and a new connection. */
const RESTART_MS = 50;

/** The chunks that a new stream requests, and their source. */
export interface StreamPlan extends Omit<StreamRequest, 'keepsStream'> {
  readonly assignment: Assignment;
  readonly descriptor: PackDescriptor;
  readonly source: SourceKind;
}

/** A stream assigned by the tracker, tracked from its assignment until its last chunk is stored. */
export class AssignedStream {
  readonly plan: StreamPlan;
  readonly abort: AbortController = new AbortController();
  readonly ended: PromiseWithResolvers<void> = Promise.withResolvers();
  /** The fetches that have received chunks from this stream. */
  readonly served: Set<RunningFetch> = new Set();
  /** Undefined while waiting for an earlier stream of the same segment to finish. */
  transfer: SegmentStream | undefined;
  /** See `StreamState.waitedAtMs`. */
  waitedAtMs: number | undefined;
  /** Whether a reader was blocked on this stream at the last review. */
  isAwaited = false;
  /** Whether the cache already had all of this stream's chunks at the last tick. */
  wasOvertaken = false;
  readonly #beganAtMs: number;
  /** Uncompressed bytes requested by this stream, and by the first of the streams that it replaces. */
  readonly #bytes: number;
  readonly #totalBytes: number;
  #countedBytes = 0;
  #countedWireBytes = 0;
  #creditedBytes = 0;
  /** The time spent waiting for this host's download limit, as of the last report. */
  #reportedLimitMs = 0;

  constructor(plan: StreamPlan, replaced: AssignedStream | undefined, nowMs: number) {
    this.plan = plan;
    this.#beganAtMs = nowMs;
    this.#bytes = plan.chunks.reduce((sum, chunk) => sum + chunkLength(plan.descriptor, chunk), 0);
    this.#totalBytes = Math.max(this.#bytes, replaced ? replaced.#totalBytes : 0);
  }

  /** The chunks that the stream has not delivered yet. */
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

  /**
   * Records whether a reader is currently blocked on the stream. The first such reader raises the stream to urgent
   * priority.
   */
  setAwaited(isAwaited: boolean, nowMs: number): void {
    if (isAwaited && this.waitedAtMs === undefined) this.transfer?.prioritize?.();
    if (isAwaited || this.isAwaited) this.waitedAtMs = nowMs;
    this.isAwaited = isAwaited;
  }

  /**
   * Returns the uncompressed bytes received since the last call, or undefined if nothing has arrived, not even a
   * partial chunk.
   */
  takeBytes(): number | undefined {
    const bytes = Math.max(0, (this.transfer?.receivedBytes() ?? 0) - this.#countedBytes);
    const wireBytes = this.transfer?.soFar?.().wireBytes ?? 0;
    if (bytes === 0 && wireBytes === this.#countedWireBytes) return undefined;
    this.#countedBytes += bytes;
    this.#countedWireBytes = wireBytes;
    return bytes;
  }

  /** The source and compression ratio as of the last `takeBytes` call. */
  provenance(): Provenance {
    // Cap the ratio at 1, because the wire bytes include incomplete chunks.
    const isMeasured = this.#countedWireBytes > 0 && this.#countedBytes > 0;
    const wireShare = isMeasured ? Math.min(1, this.#countedWireBytes / this.#countedBytes) : 1;
    return { source: this.plan.source, wireShare };
  }

  /**
   * Returns the provenance of newly cached chunks that this stream had requested. A download that gave up on a slow
   * source caches the same chunks from the origin, so a source is never credited with more than it has sent.
   */
  credit({ piece, mask }: PieceWant): Provenance {
    const bytes = this.#creditedBytes + maskedBytes(this.plan.descriptor, piece, mask);
    if (this.plan.source !== 'origin' && bytes > this.#countedBytes) return LOCAL;
    this.#creditedBytes = bytes;
    return this.provenance();
  }

  /** The progress as of the last `takeBytes` call. */
  progress(present: ChunkSet | undefined): StreamProgress {
    const { assignment, descriptor } = this.plan;
    const { first, count } = segmentChunks(descriptor.chunkCount, assignment.segment);
    // Report partial chunks too. The tracker quickly replaces a stalled urgent stream, and on a slow link a single
    // chunk takes longer than that timeout.
    const partBytes = this.waitedAtMs === undefined ? 0 : Math.min(this.#countedWireBytes, this.#bytes - 1);
    const leftBytes = Math.max(0, this.#bytes - Math.max(this.#countedBytes, partBytes));
    const permille = Math.floor(1000 * (1 - leftBytes / Math.max(1, this.#totalBytes)));
    const position = (this.left(present)[0] ?? first + count) - first;
    return { ...assignment, permille, position, ...(this.#takeThrottled() && { isThrottled: true }) };
  }

  /** Whether the stream has waited for this host's download limit for much of the time since the last call. */
  #takeThrottled(): boolean {
    const limitMs = this.transfer?.soFar?.().limitMs ?? 0;
    const waitedMs = limitMs - this.#reportedLimitMs;
    this.#reportedLimitMs = limitMs;
    return waitedMs >= REPORT_MS / 2;
  }

  eventOf(result: SegmentResult, nowMs: number): StreamEvent {
    const { assignment, source } = this.plan;
    const times = { beganAtMs: this.#beganAtMs, endedAtMs: nowMs };
    return { ...result, ...times, segment: assignment.segment, source, from: assignment.source };
  }
}
