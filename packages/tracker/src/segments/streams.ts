/** Runs the streams that the tracker assigns to this host, at most one per segment. */
import { chunksPerSegment } from '@quarry/content';
import type { PackId, PackCache, PieceWant, SegmentResult, SegmentStream } from '@quarry/content';
import type { Clock } from '@quarry/runtime';
import { AssignedStream } from './assigned-stream.ts';
import type { StreamPlan } from './assigned-stream.ts';
import type { SegmentId } from './segment-messages.ts';

/** A shared abort reason, because the default one would capture a stack trace for every stream. */
const STOPPED = new Error('the stream is no longer needed or was assigned a different source');

export interface StreamsDeps {
  readonly cache: Pick<PackCache, 'reference'>;
  readonly clock: Clock;
  /** Starts the transfer. Returns undefined if the source is unknown. */
  readonly open: (stream: AssignedStream) => SegmentStream | undefined;
  readonly onResult: (stream: AssignedStream, result: SegmentResult) => void;
  readonly onCacheError: (stream: AssignedStream, error: unknown) => void;
  /**
   * Called when a stream ends on its own rather than through `stop`. The outcome `aborted` means that the source is not
   * at fault.
   */
  readonly onEnd: (stream: AssignedStream, outcome: SegmentResult['outcome']) => void;
}

export class Streams {
  readonly #deps: StreamsDeps;
  /** The streams that the tracker knows about. */
  readonly #current = new Map<string, AssignedStream>();
  /** The current streams plus stopped ones that may still be writing, oldest first. */
  readonly #unfinished = new Set<AssignedStream>();

  constructor(deps: StreamsDeps) {
    this.#deps = deps;
  }

  get size(): number {
    return this.#current.size;
  }

  get(id: SegmentId): AssignedStream | undefined {
    return this.#current.get(keyOf(id));
  }

  current(): AssignedStream[] {
    return [...this.#current.values()];
  }

  /** Returns the stream that wrote these chunks to the cache, or undefined if something else wrote them. */
  writerOf(pack: PackId, { piece, mask }: PieceWant): AssignedStream | undefined {
    for (const stream of this.#unfinished) {
      const { descriptor, assignment, chunks, isInMemory } = stream.plan;
      const first = piece * descriptor.chunksPerPiece;
      if (descriptor.id !== pack || isInMemory || mask === 0) continue;
      const isInSegment = Math.floor(first / chunksPerSegment(descriptor.chunkCount)) === assignment.segment;
      if (isInSegment && chunks.includes(first + 31 - Math.clz32(mask))) return stream;
    }
    return undefined;
  }

  /** Starts a stream, replacing any running stream for the same segment. */
  start(plan: StreamPlan): AssignedStream {
    const { assignment, isInMemory } = plan;
    const stream = new AssignedStream(plan, this.get(assignment), this.#deps.clock.now());
    this.stop(assignment);
    const isWriter = (other: AssignedStream): boolean =>
      !other.plan.isInMemory && keyOf(other.plan.assignment) === keyOf(assignment);
    // An in-memory stream does not wait for earlier cache writes, because the cache may be hung.
    const earlier = isInMemory ? [] : [...this.#unfinished].filter(isWriter);
    this.#current.set(keyOf(assignment), stream);
    this.#unfinished.add(stream);
    void this.#run(stream, earlier);
    return stream;
  }

  stop(id: SegmentId): void {
    this.get(id)?.abort.abort(STOPPED);
    this.#current.delete(keyOf(id));
  }

  /** Stops all streams and resolves when they have finished. */
  async close(): Promise<void> {
    for (const { plan } of this.current()) this.stop(plan.assignment);
    await Promise.all([...this.#unfinished].map(({ ended }) => ended.promise));
  }

  async #run(stream: AssignedStream, earlier: readonly AssignedStream[]): Promise<void> {
    const { assignment } = stream.plan;
    const reference = this.#deps.cache.reference([assignment.pack]);
    if (earlier.length > 0) await Promise.all(earlier.map(({ ended }) => ended.promise));
    const outcome = stream.abort.signal.aborted ? 'aborted' : await this.#receive(stream);
    reference.release();
    this.#unfinished.delete(stream);
    stream.ended.resolve();
    if (this.get(assignment) !== stream) return;
    this.#current.delete(keyOf(assignment));
    this.#deps.onEnd(stream, outcome);
  }

  async #receive(stream: AssignedStream): Promise<SegmentResult['outcome']> {
    try {
      stream.transfer = this.#deps.open(stream);
      if (!stream.transfer) return 'failed';
      const result = await stream.transfer.done;
      this.#deps.onResult(stream, result);
      // The transfer service aborts a stream on its own only when it shuts down.
      return result.outcome === 'aborted' ? 'failed' : result.outcome;
    } catch (error) {
      this.#deps.onCacheError(stream, error);
      return 'aborted';
    }
  }
}

function keyOf({ pack, segment }: SegmentId): string {
  return `${segment} ${pack}`;
}
