import type { Abortable, AbortOptions } from '@quarry/runtime';
import type { ChunkSet } from '../chunk-set.ts';
import type { DedupScope, ImageRef, ManifestId, PackId } from '../ids.ts';
import type { ImageHash, ImageKey } from '../image-key.ts';
import type { ImageRecord } from '../image-record.ts';
import type { Manifest } from '../manifest.ts';
import type { PackDescriptor } from '../pack-descriptor.ts';
import type { VerifiedPiece } from '../verified-piece.ts';

/**
 * Where data comes from, in a node's order of preference. Data from `seeder` and `origin` crosses the Glance store's
 * link.
 */
export type SourceKind = 'local' | 'peer' | 'seeder' | 'origin';

/** Byte counts by source. */
export type BytesBySource = Readonly<Record<SourceKind, number>>;

/**
 * The other hosts as a source of data. Every implementation must meet this contract:
 * - Data with an invalid digest or signature is never returned or cached. The peer that sent it is banned, and the
 *   request is retried with another peer.
 * - The `find…` methods resolve to undefined if none of the queried hosts has the data.
 * - When the signal is aborted, every call rejects with the signal's reason.
 */
export interface Swarm {
  /**
   * Returns the validly signed records for `ref`, newest first, from the hosts that the tracker suggests. The caller
   * must decide whether to trust them. Images for which a seeder has signed a tombstone are not found.
   *
   * Given `imageBytes` and `hash`, this also finds private images, provided that this host has the image's secret or a
   * seeder sends it. Given `dedupScope`, only records in that scope are requested, so that peers do not learn the
   * reference of a private image.
   */
  findRecords(
    ref: ImageRef,
    options?: AbortOptions & {
      readonly imageBytes?: number | undefined;
      readonly hash?: ImageHash | undefined;
      readonly dedupScope?: DedupScope | undefined;
      /** The image's secret, taken from a record signed by a seeder. */
      readonly secret?: Uint8Array | undefined;
    },
  ): Promise<readonly ImageRecord[]>;
  /** Finds a manifest only if `findRecords` found a seeder-signed record for it within the last minute. */
  findManifest(id: ManifestId, abortOptions?: AbortOptions): Promise<Manifest | undefined>;
  /**
   * Finding a private pack requires its secret, which is in the manifest. Without the secret, peers respond as if they
   * did not know the pack.
   */
  findDescriptor(
    id: PackId,
    options?: AbortOptions & { readonly secret?: Uint8Array | undefined },
  ): Promise<PackDescriptor | undefined>;
  /**
   * Downloads the wanted chunks into the cache from peers and seeders, or from `origin` if none of them has the chunks.
   * The tracker assigns one source to each segment, and replaces a source that stalls. If concurrent fetches on this
   * node need the same chunk, it is transferred once. The most urgent fetch counts it under its real source, and the
   * others count it as `local`.
   *
   * Resolves when all chunks are present. After `giveUpMs` without progress, rejects with SWARM_NO_SOURCE, which lists
   * the missing chunks.
   */
  fetch(
    wants: readonly PackWant[],
    options?: AbortOptions & {
      /** Default: `normal`. */
      readonly priority?: FetchPriority | undefined;
      /**
       * Makes an urgent fetch bypass the cache: all of its chunks are received into memory and passed to this callback.
       * The memory is shared, and is reused once the callback has returned and its promise has settled. Every entry of
       * `wants` must then include its descriptor.
       */
      readonly onUncached?: ((piece: VerifiedPiece) => Promise<void> | void) | undefined;
      readonly origin?: OriginSource | undefined;
      readonly onProgress?: (progress: FetchProgress) => void;
      /**
       * Called with the number of new bytes received from other hosts. This includes bytes of incomplete segments,
       * because a segment can take seconds over a slow link.
       */
      readonly onBytes?: ((bytes: number) => void) | undefined;
      /**
       * Called when another node has received more of the wanted packs, even if this node has not received anything
       * yet.
       */
      readonly onSpread?: (() => void) | undefined;
      /**
       * Called four times per second while the fetch is waiting for the origin or is queued behind other fetches on
       * this node.
       */
      readonly onQueued?: (() => void) | undefined;
      /**
       * Called four times per second while a segment that no host had is still without a source. Never called if
       * `origin` is set.
       */
      readonly onNoSource?: (() => void) | undefined;
      /** Identifies the image in log messages. */
      readonly label?: string | undefined;
    },
  ): Promise<FetchReport>;
  /**
   * Requests that the seeders read an image and sign its manifest, and waits as long as a seeder is making progress.
   * Resolves once the record can be found. Otherwise rejects with SWARM_NOT_SIGNED, whose message includes each
   * seeder's reason, and whose `details.obstacle` is a `SeederObstacle` if the cause is known. With a `client`, it
   * rejects with SWARM_CACHE_MISS if the seeder decides that waiting would gain nothing.
   */
  awaitSignature(image: ImageKey, options: SignatureWait): Promise<void>;
  /**
   * Reports that some chunks of a signed manifest are not available from any host. If a seeder has the same image under
   * a different manifest, it then serves both manifests. Safe to call frequently. `isPrefetch` means that no download
   * is waiting, so any read from the Glance store is queued as a background read.
   */
  reportNoSource(record: ImageRecord, options?: { readonly isPrefetch: boolean }): void;
}

/** The reason why a host cannot obtain a signature or a raw image from a seeder. */
export type SeederObstacle =
  /** No seeder is connected, or the seeder is unresponsive or not making progress. */
  | 'silent'
  /** The seeder is making progress, but the client cannot wait for it to finish. */
  | 'busy'
  /** Nothing has cached the image, and the client should read it from the origin itself. */
  | 'not-cached'
  /** Keystone or Glance rejects the seeder's account. */
  | 'account'
  /** The seeder's account can see the image in Glance, but is not allowed to download it. */
  | 'forbidden'
  /** The seeder cannot query Glance. */
  | 'origin'
  /** The image does not exist in the Glance service that the seeder uses. */
  | 'unknown-image'
  /** Raw images are disabled, or qemu-img is not installed. */
  | 'no-raw-images'
  /** No download is waiting, and the seeder could not free enough space for the image. */
  | 'no-capacity'
  /** No download is waiting, and the seeder has already read the image once in the background. */
  | 'already-read'
  /** The seeder has stopped reading the image, because its failed reads add up to the image's size. */
  | 'read-failed'
  /** The image is larger or more fragmented than a manifest can describe. */
  | 'too-large'
  /** The cause is the image's own state or content. */
  | 'image';

/** What a seeder reports after signing an image. */
export interface SignatureReport {
  /** Whether the seeder read the image from the Glance store during this wait. */
  readonly hasReadStore: boolean;
  /** With `awaitsRawImage`, the reason why the image has no raw image. Empty if the seeder knows of no reason. */
  readonly reason: string;
  /** The `SeederObstacle` that corresponds to `reason`. A seeder running another version may send an unknown value. */
  readonly obstacle?: string | undefined;
}

export interface SignatureWait extends AbortOptions {
  /** How long to wait for a seeder that is making no progress. */
  readonly stallMs: number;
  /** Also wait while the seeder generates the raw image. */
  readonly awaitsRawImage?: boolean;
  /** Also wait while the seeder refetches the evicted chunks of a private image. */
  readonly needsChunks?: boolean;
  /** With `needsChunks`: the host can also read them from Glance, so the seeder may refuse with SWARM_CACHE_MISS. */
  readonly fallback?: { readonly isUnshelve: boolean } | undefined;
  /** Set when no download is waiting for the image. The seeder reads only one such image at a time. */
  readonly isPrefetch?: boolean;
  /**
   * If set, the seeder decides whether the client waits or reads from the origin. Together with `awaitsRawImage`, it
   * tells the seeder that the wait is for a prepared disk.
   */
  readonly client?: DownloadClient | undefined;
  /** Called before the wait resolves. */
  readonly onSigned?: ((report: SignatureReport) => void) | undefined;
}

/** A client that is waiting for an image's signature, but could download the image from the origin instead. */
export interface DownloadClient {
  /**
   * Runs `work`, and aborts it with SWARM_NOT_SIGNED before the client's token expires. `leftMs` estimates the time
   * until then. Rejects immediately if an earlier wait with the same request ID was refused or abandoned, so that
   * neither the data request nor a retry waits again.
   */
  wait(work: (options: Abortable & { readonly leftMs: () => number }) => Promise<void>): Promise<void>;
  /** Requests the image's first byte, and resolves to whether the Glance store responded. Never rejects. */
  probeStore(options: Abortable): Promise<boolean>;
}

/** Enforces the origin budget, which is the cluster-wide limit on reads from the origin. */
export interface OriginReadLimiter {
  /**
   * Resolves when the cluster's origin budget allows this node to start another read, or immediately if no budget is
   * set. Reads with different `caller` values are served round-robin. Rejects with the signal's reason.
   */
  openOriginRead(options?: AbortOptions & { readonly caller?: string | undefined }): Promise<OriginRead>;
}

/**
 * A read from the origin that counts against the cluster's budget until `release` is called, even if the origin stalls.
 */
export interface OriginRead {
  /** Resolves when the budget allows reading another `bytes` bytes. Rejects with the signal's reason. */
  take(bytes: number, abortOptions?: AbortOptions): Promise<void>;
  /**
   * Signals that the read is waiting for its consumer to process these bytes. Call the returned function when the wait
   * is over. If the consumer is very slow, the read loses its slot in the origin budget to another caller on this host,
   * and `take` is throttled until the read is given a new slot.
   */
  awaitConsumer?(bytes: number): () => void;
  /** Finishes the read. Idempotent. */
  release(): void;
}

/**
 * Determines the order in which a host's fetches are served, both on its own link and at their sources.
 * - `urgent`: a reader is blocked on these few chunks, so they take precedence over all others.
 * - `normal`: a reader is waiting for a long range. Such a fetch is never paused.
 * - `readAhead`: a reader will probably need these chunks next. If their segment has urgent chunks, they follow those
 *   in the same stream. Otherwise they wait like background fetches, but are served first.
 * - `background`: no reader is waiting. Such a fetch is paused while an urgent or normal fetch is receiving data.
 */
export type FetchPriority = 'urgent' | 'normal' | 'readAhead' | 'background';

export interface PackWant {
  readonly pack: PackId;
  readonly chunks: ChunkSet;
  /** Default: the descriptor in the cache. */
  readonly descriptor?: PackDescriptor | undefined;
}

/** Selects chunks of one piece. The pack is implied by the context. */
export interface PieceWant {
  readonly piece: number;
  readonly mask: number;
}

/** The origin as a fallback source for one fetch. It can supply every chunk that the fetch needs. */
export interface OriginSource {
  /**
   * Resolves when the chunks have been verified and cached. Other chunks of the same fetch may be cached along the way.
   * Rejects with the origin's error (including after a stall) or with the signal's reason.
   */
  fill(
    pack: PackId,
    chunks: ChunkSet,
    options: Abortable & {
      /** Called with the size of each received buffer, including unneeded bytes between two chunks. */
      readonly onBytes?: ((bytes: number) => void) | undefined;
    },
  ): Promise<void>;
}

export interface FetchProgress {
  readonly wantedBytes: number;
  readonly fetchedBytes: number;
  readonly bytesBySource: BytesBySource;
  /**
   * Bytes transferred over the network for the fetched pieces. Less than their uncompressed size if the source
   * compressed them.
   */
  readonly wireBytes: number;
  readonly wireBytesBySource: BytesBySource;
}

export interface FetchReport extends FetchProgress {
  readonly durationMs: number;
}
