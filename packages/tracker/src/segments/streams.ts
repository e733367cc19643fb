/** Runs the streams that the tracker assigns to this host: at most one for each segment. */
import { chunksPerSegment } from '@quarry/content';
import type { PackId, PackCache, PieceWant, SegmentResult, SegmentStream } from '@quarry/content';
import type { Clock } from '@quarry/runtime';
import { AssignedStream } from './assigned-stream.ts';
import type { StreamPlan } from './assigned-stream.ts';
import type { SegmentId } from './segment-messages.ts';

/** The reason for all aborts. The default reason would record a stack trace for each stream. */
const STOPPED = new Error('the stream is no longer needed, or has another source');

export interface StreamsDeps {
  readonly cache: Pick<PackCache, 'reference'>;
  readonly clock: Clock;
  /** Starts the transfer. Undefined: the source is unknown. */
  readonly open: (stream: AssignedStream) => SegmentStream | undefined;
  readonly onResult: (stream: AssignedStream, result: SegmentResult) => void;
  readonly onCacheError: (stream: AssignedStream, error: unknown) => void;
  /** The stream has ended by itself, and not by `stop`. `aborted`: its source is not to blame. */
  readonly onEnd: (stream: AssignedStream, outcome: SegmentResult['outcome']) => void;
}

export class Streams {
  readonly #deps: StreamsDeps;
  /** The streams that the tracker knows. */
  readonly #current = new Map<string, AssignedStream>();
  /** Also those that were stopped, and may still write. The oldest comes first. */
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

  /** The stream that has written these chunks into the cache. Undefined: something else has. */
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

  /** Starts a stream. It replaces the running stream of its segment. */
  start(plan: StreamPlan): AssignedStream {
    const { assignment, isInMemory } = plan;
    const stream = new AssignedStream(plan, this.get(assignment), this.#deps.clock.now());
    this.stop(assignment);
    const isWriter = (other: AssignedStream): boolean =>
      !other.plan.isInMemory && keyOf(other.plan.assignment) === keyOf(assignment);
    // A stream into memory does not wait for a cache that may hang.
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

  /** Stops all streams, and resolves when they have ended. */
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
      // The transfer itself aborts a stream only when it closes.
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
