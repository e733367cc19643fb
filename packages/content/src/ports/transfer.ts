import type { Abortable } from '@quarry/runtime';
import type { ChunkSet } from '../chunk-set.ts';
import type { PeerId } from '../ids.ts';
import type { PackDescriptor } from '../pack-descriptor.ts';

/**
 * Transfers segments between hosts, and makes no scheduling decisions. Every implementation must meet this contract:
 * - A chunk is verified against its digest before it is written or forwarded.
 * - This host serves the chunks that are present in its cache, and those that `receive` has verified so far. A request
 *   for chunks that are still in flight waits for them, even if their stream is replaced by another.
 * - Streams have no timeout, because the tracker replaces slow sources.
 * - A chunk becomes present shortly after it is written, without waiting for its stream to finish.
 * - Chunks that have arrived remain present if their stream fails or is aborted.
 */
export interface Transfer {
  /**
   * Returns the addresses for data connections from other hosts, as `host:port`, or as `:port` to reuse the host from
   * the libp2p addresses. The list can be empty.
   */
  addresses(): readonly string[];
  /** Only one stream per segment may be active at a time. The pack must be known to the cache and referenced. */
  receive(request: SegmentRequest, options: Abortable): SegmentStream;
}

export interface SegmentRequest {
  readonly source: SegmentSource;
  readonly descriptor: PackDescriptor;
  readonly segment: number;
  /**
   * A chunk set that spans the entire pack. Chunks that are outside the segment or already present are not requested.
   */
  readonly chunks: ChunkSet;
  /**
   * If set, the chunks are written back to back into this shared memory instead of the cache. Such a stream bypasses
   * the cache entirely, and can run concurrently with other streams for the same segment. The contents are valid if the
   * outcome is `complete`.
   */
  readonly into?: Uint8Array | undefined;
  /**
   * Set when a reader is blocked on the first chunks. The stream then has priority under both hosts' rate limits and in
   * the send quota.
   */
  readonly isUrgent?: boolean | undefined;
  /**
   * If set, the source reports a missing chunk immediately. Otherwise the source waits, in case it is about to start
   * receiving that chunk itself.
   */
  readonly skipsMissing?: boolean | undefined;
}

export interface SegmentSource {
  readonly peer: PeerId;
  /** The source's libp2p multiaddrs, which carry the data if no data address is reachable. */
  readonly addresses: readonly string[];
  /** The source's `Transfer.addresses`. */
  readonly dataAddresses: readonly string[];
}

export interface SegmentStream {
  /**
   * Returns the uncompressed bytes verified so far, which include every chunk that the stream has made present. This is
   * cheap, because it only reads shared memory.
   */
  receivedBytes(): number;
  /** Returns the result that the stream would have if it were aborted now. */
  soFar?(): SegmentResult;
  /** Raises the priority of the running stream to urgent. See `SegmentRequest.isUrgent`. */
  prioritize?(): void;
  /**
   * Resolves once the stream has finished or been aborted, and the chunks it received are present in the cache. Rejects
   * only with errors from this host's cache, such as CACHE_DISK_FULL.
   */
  readonly done: Promise<SegmentResult>;
}

export interface SegmentResult {
  /**
   * - `complete`: all requested chunks are present.
   * - `absent`: the source is missing some of the chunks and has sent the rest, or it rejected the proof.
   * - `failed`: the source is unreachable, or the connection was lost.
   * - `corrupt`: the source sent corrupt data despite being asked to verify it, or violated the protocol.
   */
  readonly outcome: 'complete' | 'absent' | 'failed' | 'corrupt' | 'aborted';
  /** Uncompressed size of the chunks that this stream added to the cache. */
  readonly plainBytes: number;
  /** Bytes transferred over the network. Less than `plainBytes` if the source compressed the data. */
  readonly wireBytes: number;
  /** Time to first byte in milliseconds, or undefined if nothing was received. */
  readonly firstByteMs: number | undefined;
  /** Milliseconds that the stream spent throttled by this host's own rate limit, hashing, and writing, respectively. */
  readonly limitMs: number;
  readonly verifyMs: number;
  readonly writeMs: number;
}

/** Applies the rate limit of the Glance store's link to the data that a seeder sends. */
export interface SendQuota {
  /** While this returns false, the sender does not call `take`. */
  isLimited(): boolean;
  /**
   * Resolves to the number of bytes that can be sent now, from 1 to `maxBytes`. Rejects with the signal's reason.
   * Urgent callers have priority but cannot starve the others. Callers with the same `owner` share that owner's slots.
   */
  take(
    maxBytes: number,
    options: Abortable & { readonly isUrgent?: boolean; readonly owner?: PeerId },
  ): Promise<number>;
  /** Calls the listener when `isLimited` changes. Returns a function that removes the listener. */
  onChange(listener: () => void): () => void;
}
