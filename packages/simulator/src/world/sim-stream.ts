import type { SegmentResult } from '@quarry/content';
import type { Flow, FlowEntry, Link } from '../engine/flow-network.ts';
import { CHUNK_BYTES } from './sim-packs.ts';
import type { Segment } from './sim-packs.ts';
import type { CachedSegment } from './sim-cache.ts';
import type { Wire } from './wire.ts';
import type { Host } from './world.ts';

/**
 * A host verifies and forwards data in blocks of 256 KiB. On a slow link, it forwards a partial block after
 * MAX_BLOCK_MS.
 */
const BLOCK_CHUNKS = 4;
const MAX_BLOCK_MS = 10;
/**
 * A new connection costs two round trips for TCP and TLS, HANDSHAKE_MS of CPU time, and HANDSHAKE_BYTES in each
 * direction.
 */
const HANDSHAKE_MS = 3;
const HANDSHAKE_BYTES = 1500;
const REQUEST_BYTES = 100;
/**
 * If the source is missing a chunk, it waits this long for the tracker to assign it that chunk before it reports the
 * chunk as absent.
 */
const ABSENT_AFTER_MS = 2000;
/**
 * A stream that is waiting for its source checks at this interval whether the source is alive and still expects the
 * chunk.
 */
const RECHECK_MS = 20;
/** A malicious peer with the `slow` behavior sends each stream at this fraction of its link rate. */
const SLOW_PEER_FRACTION = 0.02;

export type StreamOutcome = Exclude<SegmentResult['outcome'], 'aborted'>;

export interface StreamRequest {
  readonly reader: Host;
  readonly source: Host;
  readonly segment: Segment;
  /** Chunk indexes within the segment, in ascending order. */
  readonly chunks: readonly number[];
  /** Called for each new chunk, once the reader has verified it. */
  readonly onChunk: (chunk: number) => void;
  /** Always called asynchronously, and never after `stop`. */
  readonly onEnd: (outcome: StreamOutcome) => void;
}

/**
 * A model of `Transfer.receive`. The reader receives a chunk one hop after the source has verified the block that
 * contains it. The stream has no timeout, and simply waits while it is blocked by a stall or partition.
 */
export class SimStream implements Flow {
  readonly links: readonly Link[];
  readonly #request: StreamRequest;
  // The next five fields repeat parts of the request, because following references takes most of the time of a step.
  readonly #wire: Wire;
  readonly #source: Host;
  readonly #readerEndpoint: number;
  readonly #readerBytes: Host['receivedBytes'];
  readonly #readyAtMs: Float32Array;
  readonly #from: CachedSegment;
  readonly #to: CachedSegment;
  readonly #entry: FlowEntry;
  readonly #sourceGeneration: number;
  #chunks: readonly number[];
  /** How many leading chunks the source has sent or can send, and how many the reader has verified. */
  #sendable = 0;
  #verified = 0;
  #verifiedAtMs = 0;
  #bytes = 0;
  #missingSinceMs = Infinity;
  #hasSkipped = false;
  #isStopped = false;

  constructor(request: StreamRequest) {
    const { reader, source, segment, chunks } = request;
    const { wire, topology, net, counts } = reader.world;
    const { disks, cpus } = topology;
    const atSource = source.isSeeder ? source.quota.link : cpus[source.endpoint];
    const others = [disks[reader.endpoint], cpus[reader.endpoint], atSource];
    this.links = [...topology.path(source.endpoint, reader.endpoint), ...others.filter((link) => link !== undefined)];
    this.#request = request;
    this.#chunks = chunks;
    this.#from = source.cache.segmentOf(segment);
    this.#wire = wire;
    this.#source = source;
    this.#readerEndpoint = reader.endpoint;
    this.#readerBytes = reader.receivedBytes;
    this.#readyAtMs = this.#from.readyAtMs;
    this.#to = reader.cache.segmentOf(segment);
    this.#sourceGeneration = source.isAlive ? source.generation : -1;
    const isNew = !reader.takeConnection(source);
    const roundTripMs = wire.hopMs(source.endpoint) + wire.hopMs(reader.endpoint);
    const setUpMs = isNew ? 2 * roundTripMs + HANDSHAKE_MS * wire.slowness(reader.endpoint) : 0;
    if (isNew) counts.connections += 1;
    const sentMs = wire.charge(reader.endpoint, source.endpoint, REQUEST_BYTES + (isNew ? HANDSHAKE_BYTES : 0));
    if (source.isAlive) wire.charge(source.endpoint, reader.endpoint, isNew ? HANDSHAKE_BYTES : 0);
    this.#entry = net.add(this);
    this.#entry.idleUntilMs = sentMs + setUpMs + roundTripMs;
  }

  sendableBytes(atMs: number, stepMs: number): number {
    const wire = this.#wire;
    const source = this.#source;
    if (wire.isBlocked(source.endpoint, this.#readerEndpoint)) return 0;
    if (source.generation !== this.#sourceGeneration) return this.#end('failed');
    if (source.maliciousBehavior === 'silent') return 0;
    if (source.maliciousBehavior === 'falseHaves') return this.#end('absent');
    const chunks = this.#chunks;
    const readyAtMs = this.#readyAtMs;
    const sentMs = source.maliciousBehavior === 'slow' ? Infinity : atMs - wire.hopMs(this.#readerEndpoint);
    let sendable = this.#sendable;
    while (sendable < chunks.length && readyAtMs[chunks[sendable]!]! <= sentMs) sendable += 1;
    this.#sendable = sendable;
    const bytes = sendable * CHUNK_BYTES - this.#bytes;
    if (bytes <= 0) return this.#wait(atMs);
    this.#missingSinceMs = Infinity;
    if (source.maliciousBehavior !== 'slow') return bytes;
    return Math.min(
      bytes,
      ((source.world.storm.hosts[source.endpoint]?.upBytesPerSecond ?? 0) * SLOW_PEER_FRACTION * stepMs) / 1000,
    );
  }

  move(bytes: number, atMs: number): void {
    if (this.#source.isSeeder) this.#readerBytes.seeder += bytes;
    else this.#readerBytes.peer += bytes;
    this.#bytes += bytes;
    // Allow for floating-point error, which can leave the sum just short of a chunk boundary.
    const arrived = Math.floor((this.#bytes + 0.01) / CHUNK_BYTES);
    if (arrived === this.#sendable) this.#bytes = arrived * CHUNK_BYTES;
    const isDue = arrived === this.#sendable || atMs - this.#verifiedAtMs >= MAX_BLOCK_MS;
    this.#verify(isDue ? arrived : arrived - (arrived % BLOCK_CHUNKS), atMs);
  }

  /** Stops the stream without calling `onEnd`. Chunks that were already verified stay in the cache. */
  stop(): void {
    this.#close();
    this.#isStopped = true;
  }

  #verify(count: number, atMs: number): void {
    if (count <= this.#verified) return;
    const { reader, source, segment, onChunk } = this.#request;
    const { world } = reader;
    this.#verifiedAtMs = atMs;
    const readyMs = atMs + (world.storm.control.verifyMs * world.wire.slowness(reader.endpoint)) / BLOCK_CHUNKS;
    for (; this.#verified < count; this.#verified += 1) {
      const chunk = this.#chunks[this.#verified]!;
      if (source.maliciousBehavior === 'badChunks' || this.#from.bad?.has(chunk)) {
        if (world.defects.skipsVerification !== true) return void this.#end('corrupt');
        (this.#to.bad ??= new Set()).add(chunk);
        world.invariants.badChunkAccepted(reader.endpoint, segment, chunk);
      }
      if (source.isSeeder) world.invariants.readFromOrigin(segment, chunk, 'seeder');
      if (this.#to.add(chunk, readyMs)) onChunk(chunk);
      else world.counts.wastedBytes += CHUNK_BYTES;
    }
    if (count === this.#chunks.length) this.#end(this.#hasSkipped ? 'absent' : 'complete');
  }

  /**
   * Waits for the source to receive the next chunk. If the source is not downloading that chunk, the stream eventually
   * skips all chunks that the source cannot provide.
   */
  #wait(atMs: number): 0 {
    const { source, segment } = this.#request;
    const next = this.#chunks[this.#sendable];
    if (next === undefined) return this.#end(this.#hasSkipped ? 'absent' : 'complete');
    if (this.#from.has(next)) return 0;
    this.#entry.idleUntilMs = atMs + RECHECK_MS;
    if (!this.#from.waiting.includes(this.#entry)) this.#from.waiting.push(this.#entry);
    this.#missingSinceMs = Math.min(this.#missingSinceMs, atMs);
    if (atMs - this.#missingSinceMs < RECHECK_MS) return 0;
    if (source.fetcher.expects(segment, next)) this.#missingSinceMs = atMs;
    if (atMs - this.#missingSinceMs < ABSENT_AFTER_MS && source.cache.descriptors.has(segment.of)) return 0;
    this.#entry.idleUntilMs = atMs;
    this.#hasSkipped = true;
    this.#chunks = this.#chunks.filter(
      (chunk, at) => at < this.#sendable || this.#from.has(chunk) || source.fetcher.expects(segment, chunk),
    );
    return 0;
  }

  #end(outcome: StreamOutcome): 0 {
    const { reader, source, onEnd } = this.#request;
    const { queue } = reader.world;
    this.#close();
    if (outcome === 'complete' || outcome === 'absent') reader.keepConnection(source);
    queue.at(queue.nowMs, () => {
      if (!this.#isStopped) onEnd(outcome);
    });
    return 0;
  }

  #close(): void {
    if (this.#entry.isRemoved) return;
    this.#entry.isRemoved = true;
    this.#request.reader.world.counts.wastedBytes += this.#bytes - this.#verified * CHUNK_BYTES;
  }
}
