import type { Assignment, StreamProgress } from '@quarry/tracker/decisions';
import { OriginRead } from './origin-read.ts';
import { CHUNK_BYTES } from './sim-packs.ts';
import { SimStream } from './sim-stream.ts';
import type { StreamRequest } from './sim-stream.ts';

interface AssignedRequest extends Pick<StreamRequest, 'reader' | 'segment' | 'onChunk' | 'onEnd'> {
  readonly assignment: Assignment;
  /** The chunks that the host should have when the stream ends, including those that it already has. */
  readonly target: Uint8Array;
}

/** Executes one tracker assignment, either as a stream from another host or as a read from Glance. */
export class AssignedStream {
  readonly assignment: Assignment;
  readonly #request: AssignedRequest;
  /** The target chunks that were missing when the stream started. */
  readonly #chunks: readonly number[];
  readonly #stream: SimStream | OriginRead | undefined;
  readonly #spans: readonly number[];
  #targetChunks = 0;
  #received = 0;

  constructor(request: AssignedRequest) {
    const { reader, segment, assignment, target, onEnd } = request;
    const { world } = reader;
    const cached = reader.cache.segmentOf(segment);
    const chunks: number[] = [];
    for (let chunk = 0; chunk < target.length; chunk += 1) {
      if (target[chunk] !== 1) continue;
      this.#targetChunks += 1;
      if (!cached.has(chunk)) chunks.push(chunk);
    }
    const source = assignment.source === undefined ? undefined : world.hostOf(assignment.source);
    const bytes = chunks.length * CHUNK_BYTES;
    this.assignment = assignment;
    this.#request = request;
    this.#chunks = chunks;
    if (bytes > 0 && source) {
      this.#stream = new SimStream({ reader, source, segment, chunks, onChunk: (chunk) => this.#count(chunk), onEnd });
    } else if (bytes > 0 && world.storm.origin.isReadable) {
      this.#stream = new OriginRead({
        reader,
        bytes,
        isCached: true,
        onEnd: (isOk) => onEnd(isOk ? 'complete' : 'failed'),
      });
    }
    this.#spans = this.#stream ? world.traceStream(reader, source, segment, bytes) : [];
    if (this.#stream) world.counts.streams += 1;
  }

  /** True if there is nothing to fetch or no source to fetch it from. In that case, `onEnd` is never called. */
  get isEmpty(): boolean {
    return this.#stream === undefined;
  }

  /**
   * Whether this stream will relay the chunk, so that a peer's request can wait for it. Data read from Glance is not
   * forwarded until the read has finished.
   */
  relays(chunk: number): boolean {
    return this.assignment.source !== undefined && this.#request.target[chunk] === 1;
  }

  progress(): StreamProgress {
    this.#countRead();
    const total = this.#targetChunks;
    return { ...this.assignment, permille: Math.floor(1000 * (1 - (this.#chunks.length - this.#received) / total)) };
  }

  /** Stops the stream, keeping the chunks received so far. `outcome` is recorded in the trace. */
  stop(outcome: string): void {
    const { reader, segment } = this.#request;
    const { trace, queue, invariants } = reader.world;
    this.#stream?.stop();
    for (const span of this.#spans) trace?.end(queue.nowMs, span, { outcome });
    if (!(this.#stream instanceof OriginRead)) return;
    this.#countRead();
    for (const chunk of this.#chunks.slice(0, this.#received)) {
      invariants.readFromOrigin(segment, chunk, 'origin');
      reader.cache.segmentOf(segment).add(chunk, queue.nowMs);
    }
  }

  #count(chunk: number): void {
    this.#received += 1;
    this.#request.onChunk(chunk);
  }

  #countRead(): void {
    if (!(this.#stream instanceof OriginRead)) return;
    const arrived = Math.floor(this.#stream.receivedBytes / CHUNK_BYTES);
    while (this.#received < arrived) this.#count(this.#chunks[this.#received]!);
  }
}
