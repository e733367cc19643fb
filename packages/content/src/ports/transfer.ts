import type { Abortable } from '@quarry/runtime';
import type { ChunkSet } from '../chunk-set.ts';
import type { PeerId } from '../ids.ts';
import type { PackDescriptor } from '../pack-descriptor.ts';

/**
 * Moves segments between hosts, and decides nothing. Rules for every implementation:
 * - A chunk is compared with its digest before it is written, and before it is passed on.
 * - This host serves the chunks that are present in its cache, and those that `receive` has verified so far. A request
 *   for chunks that are still arriving waits for them, also if their stream is replaced by another one.
 * - A stream has no timeout. The tracker replaces slow sources.
 * - A chunk becomes present soon after it was written, and does not wait for the end of its stream.
 * - Chunks that arrived remain present when a stream fails or is aborted.
 */
export interface Transfer {
  /** Where other hosts connect for data: `host:port`, or `:port` for the host of the libp2p addresses. May be empty. */
  addresses(): readonly string[];
  /** Only one stream for each segment may run at a time. The pack must be in the cache, with a reference. */
  receive(request: SegmentRequest, options: Abortable): SegmentStream;
}

export interface SegmentRequest {
  readonly source: SegmentSource;
  readonly descriptor: PackDescriptor;
  readonly segment: number;
  /** A set of the whole pack. Chunks outside of the segment, and chunks that are present, are not requested. */
  readonly chunks: ChunkSet;
  /**
   * Shared memory that receives the chunks one after another, instead of the cache. Such a stream does not use the
   * cache at all, and may run beside other streams of its segment. The memory is valid if the outcome is `complete`.
   */
  readonly into?: Uint8Array | undefined;
  /** A reader waits for the first chunks. The stream comes first in the limits of both hosts, and in the quota. */
  readonly isUrgent?: boolean | undefined;
  /** The source answers at once that it lacks a chunk. Otherwise it waits for a stream that may be about to begin. */
  readonly skipsMissing?: boolean | undefined;
}

export interface SegmentSource {
  readonly peer: PeerId;
  /** Multiaddrs of libp2p. They carry the data if no data address can be reached. */
  readonly addresses: readonly string[];
  /** From `Transfer.addresses` of the source. */
  readonly dataAddresses: readonly string[];
}

export interface SegmentStream {
  /** Plain bytes that were verified so far. Cheap: it reads shared memory. */
  receivedBytes(): number;
  /** The result if the stream were aborted now. */
  soFar?(): SegmentResult;
  /** Makes the running stream urgent. See `SegmentRequest.isUrgent`. */
  prioritise?(): void;
  /**
   * Resolves when the stream has ended and its chunks are present in the cache, also after an abort. Rejects only with
   * errors of this host's cache, such as CACHE_DISK_FULL.
   */
  readonly done: Promise<SegmentResult>;
}

export interface SegmentResult {
  /**
   * - `complete`: all requested chunks are present.
   * - `absent`: the source does not have some of the chunks, or refuses the proof. It has sent the others.
   * - `failed`: the source cannot be reached, or the connection broke.
   * - `corrupt`: the source sent wrong bytes although it was asked to check them, or broke the protocol.
   */
  readonly outcome: 'complete' | 'absent' | 'failed' | 'corrupt' | 'aborted';
  /** Plain size of the chunks that this stream has added to the cache. */
  readonly plainBytes: number;
  /** Bytes that crossed the link. Fewer than `plainBytes` if the source compressed them. */
  readonly wireBytes: number;
  /** Milliseconds from the request to the first byte. Undefined: nothing arrived. */
  readonly firstByteMs: number | undefined;
  /** Milliseconds in which this host's own limit delayed the stream, and in which it hashed and wrote. */
  readonly limitMs: number;
  readonly verifyMs: number;
  readonly writeMs: number;
}

/** The limit on the link of the image store, for the data that a seeder sends. */
export interface SendQuota {
  /** While this is false, the sender does not call `take`. */
  isLimited(): boolean;
  /**
   * Resolves to the number of bytes that may be sent now, from 1 to `maxBytes`. Rejects with the signal's reason.
   * Urgent callers come first, but starve no other caller. The callers with one `owner` share its turns.
   */
  take(
    maxBytes: number,
    options: Abortable & { readonly isUrgent?: boolean; readonly owner?: PeerId },
  ): Promise<number>;
  /** Calls the listener when `isLimited` has changed. Returns a function that removes it. */
  onChange(listener: () => void): () => void;
}
