import type { Abortable, AbortOptions } from '@quarry/runtime';
import type { ChunkSet } from '../chunk-set.ts';
import type { DedupScope, ImageRef, ManifestId, PackId } from '../ids.ts';
import type { ImageHash, ImageKey } from '../image-key.ts';
import type { ImageRecord } from '../image-record.ts';
import type { Manifest } from '../manifest.ts';
import type { PackDescriptor } from '../pack-descriptor.ts';
import type { VerifiedPiece } from '../verified-piece.ts';

/**
 * The source of bytes, in the order in which a node prefers them. Bytes from `seeder` and `origin` use the link of the
 * image store.
 */
export type SourceKind = 'local' | 'peer' | 'seeder' | 'origin';

/** Numbers of bytes, by where they came from. */
export type BytesBySource = Readonly<Record<SourceKind, number>>;

/**
 * The other hosts. Rules for every implementation:
 * - Data with a wrong digest or signature is never returned or cached. The peer that sent it is banned, and another
 *   peer is asked.
 * - `find…` resolves to undefined if no host that it asks has the data.
 * - All calls reject with the signal's reason when it aborts.
 */
export interface Swarm {
  /**
   * Returns records for `ref` with valid signatures, latest first. The tracker names the hosts to ask. The caller
   * decides whether to trust them.
   * With `imageBytes` and `hash`, private images are found too, if this host has their secret or a seeder sends it.
   * Images for which a seeder has signed a tombstone are not found.
   * With `domain`, only records of that domain are requested, so peers do not learn the reference of a private image.
   */
  findRecords(
    ref: ImageRef,
    options?: AbortOptions & {
      readonly imageBytes?: number | undefined;
      readonly hash?: ImageHash | undefined;
      readonly dedupScope?: DedupScope | undefined;
      /** From a record of the image that a seeder has signed. */
      readonly secret?: Uint8Array | undefined;
    },
  ): Promise<readonly ImageRecord[]>;
  /** Finds a manifest only if `findRecords` has found a seeder's record of it within the last minute. */
  findManifest(id: ManifestId, abortOptions?: AbortOptions): Promise<Manifest | undefined>;
  /**
   * A private pack needs its secret, which is in the manifest. Without the secret, peers answer that they do not know
   * the pack.
   */
  findDescriptor(
    id: PackId,
    options?: AbortOptions & { readonly secret?: Uint8Array | undefined },
  ): Promise<PackDescriptor | undefined>;
  /**
   * Downloads the wanted chunks into the cache, from peers and seeders, or from `origin` if they do not have them.
   * The tracker chooses one source for each segment, and another one if that stalls. Concurrent fetches of this node
   * share segments: the most urgent one that lacks a chunk counts it with its source, and the others as `local`.
   * Resolves when all chunks are present. Rejects with SWARM_NO_SOURCE, which lists the missing chunks, after
   * `giveUpMs` without progress.
   */
  fetch(
    wants: readonly PackWant[],
    options?: AbortOptions & {
      /** Default: `normal`. */
      readonly priority?: FetchPriority | undefined;
      /**
       * With this callback, an urgent fetch does not use the cache. All its chunks arrive in memory and go to the
       * callback. Their memory is shared, and is reused when the callback has returned and its promise has settled.
       * Each want must then have its descriptor.
       */
      readonly onUncached?: ((piece: VerifiedPiece) => Promise<void> | void) | undefined;
      readonly origin?: OriginSource | undefined;
      readonly onProgress?: (progress: FetchProgress) => void;
      /**
       * Called with the number of further bytes from other hosts. They may belong to incomplete segments: one can
       * take seconds over a slow link.
       */
      readonly onBytes?: ((bytes: number) => void) | undefined;
      /** Called when another node has received more of the wanted packs, even if this node has received nothing yet. */
      readonly onSpread?: (() => void) | undefined;
      /** Called four times a second while the fetch waits for the origin, or behind other fetches of this node. */
      readonly onQueued?: (() => void) | undefined;
      /** Called four times a second while a segment that no host had has no source yet. Not with an origin. */
      readonly onNoSource?: (() => void) | undefined;
      /** The image, for the log. */
      readonly label?: string | undefined;
    },
  ): Promise<FetchReport>;
  /**
   * Asks the seeders to read an image and sign its manifest, and waits while a seeder makes progress. Resolves when
   * the record can be found. Rejects with SWARM_NOT_SIGNED, whose message has the reason of each seeder.
   * Its `details.obstacle` is a `SeederObstacle`, if one is known.
   */
  awaitSignature(image: ImageKey, options: SignatureWait): Promise<void>;
  /**
   * Reports that no host has some chunks of a signed manifest. A seeder that has the same image with another manifest
   * then serves both. May be called often. `isPrefetch`: no download waits, so a read of the store takes its turn.
   */
  reportNoSource(record: ImageRecord, options?: { readonly isPrefetch: boolean }): void;
}

/** Why a host gets no signature or no raw image from a seeder. */
export type SeederObstacle =
  /** No seeder is connected, or it does not answer or work. */
  | 'silent'
  /** The seeder works, but the client cannot wait for it. */
  | 'busy'
  /** Keystone or Glance refuses the account of the seeder. */
  | 'account'
  /** Glance shows the image to that account, but refuses its data. */
  | 'forbidden'
  /** The seeder cannot ask Glance. */
  | 'origin'
  /** The Glance of the seeder has no such image. */
  | 'unknown-image'
  /** Raw images are turned off, or qemu-img is missing. */
  | 'no-raw-images'
  /** No download waits, and the seeder has tried in vain to make room for the image. */
  | 'no-capacity'
  /** No download waits, and the seeder has already read the image unasked. */
  | 'already-read'
  /** The state or the content of this image is the reason. */
  | 'image';

/** The report of a seeder that has signed an image. */
export interface SignatureReport {
  /** Whether the seeder has read the image from the store during this wait. */
  readonly hasReadStore: boolean;
  /** With `awaitsRawImage`: why the image has no raw image. Empty: the seeder knows no reason. */
  readonly reason: string;
  /** The `SeederObstacle` behind the reason. Another version may send an unknown one. */
  readonly obstacle?: string | undefined;
}

export interface SignatureWait extends AbortOptions {
  /** How long a seeder may make no progress. */
  readonly stallMs: number;
  /** Also wait while the seeder makes the raw image. */
  readonly awaitsRawImage?: boolean;
  /** Also wait while the seeder gets the chunks of a private image that it has evicted. */
  readonly needsChunks?: boolean;
  /** No download waits. The seeder reads only one such image at a time. */
  readonly isPrefetch?: boolean;
  /** With a client, the wait also ends if the origin would be much quicker. */
  readonly client?: DownloadClient | undefined;
  /** The limit on reads from the origin. Default: none. */
  readonly limitBytesPerSecond?: number | undefined;
  /** Called before the wait resolves. */
  readonly onSigned?: ((report: SignatureReport) => void) | undefined;
}

/** A client that waits for the signature of an image, and can get that image from the origin instead. */
export interface DownloadClient {
  /**
   * Runs the wait, and aborts it with SWARM_NOT_SIGNED before the client's token expires. Rejects with that code at once
   * if the same action of the client has given up before.
   */
  wait(work: (options: Abortable) => Promise<void>): Promise<void>;
  /** Requests the first byte of the image, and resolves to whether the store answers. Never rejects. */
  probeStore(options: Abortable): Promise<boolean>;
}

/** The limit on reads from the origin, which all hosts share. */
export interface ImageReads {
  /**
   * Resolves when the origin budget of the cluster allows this node one more read: immediately if there is no budget.
   * Reads for different values of `caller` take turns. Rejects with the signal's reason.
   */
  openOriginRead(options?: AbortOptions & { readonly caller?: string | undefined }): Promise<OriginRead>;
}

/** A read of the origin within the budget of the cluster. It counts until `release`, even if the origin stalls. */
export interface OriginRead {
  /** Resolves when this many more bytes may be read. Rejects with the signal's reason. */
  take(bytes: number, abortOptions?: AbortOptions): Promise<void>;
  /**
   * The read waits until its consumer has used these bytes. Call the result at the end of the wait. A consumer that is
   * very slow loses its turn to another caller of this host, and `take` is slow until it has a new one.
   */
  awaitConsumer?(bytes: number): () => void;
  /** Ends the read. Further calls do nothing. */
  release(): void;
}

/**
 * The order of the fetches of one host, on its link and at their sources.
 * - `urgent`: a reader waits for these few chunks. They come before all others.
 * - `normal`: a reader waits for a long range. Such a fetch never pauses.
 * - `readAhead`: a reader will probably want these chunks next. They follow urgent chunks of their segment in the same
 *   stream. In other segments they wait like background work, and come before it.
 * - `background`: no reader waits. Such a fetch pauses while an urgent or a normal one receives.
 */
export type FetchPriority = 'urgent' | 'normal' | 'readAhead' | 'background';

export interface PackWant {
  readonly pack: PackId;
  readonly chunks: ChunkSet;
  /** Default: the descriptor in the cache. */
  readonly descriptor?: PackDescriptor | undefined;
}

/** Chunks of one piece. The context identifies the pack. */
export interface PieceWant {
  readonly piece: number;
  readonly mask: number;
}

/** The origin of one fetch. It has all chunks that the fetch wants. */
export interface OriginSource {
  /**
   * Resolves when these chunks are verified and in the cache. Other chunks of the fetch may arrive on the way. Rejects
   * with the origin's errors, also after a stall, or with the signal's reason.
   */
  fill(
    pack: PackId,
    chunks: ChunkSet,
    options: Abortable & {
      /** Called with the size of each buffer that arrives, including unwanted bytes between two chunks. */
      readonly onBytes?: ((bytes: number) => void) | undefined;
    },
  ): Promise<void>;
}

export interface FetchProgress {
  readonly wantedBytes: number;
  readonly fetchedBytes: number;
  readonly bytesBySource: BytesBySource;
  /** Bytes that crossed a link for the fetched pieces. Smaller than the plain size if the source compressed them. */
  readonly wireBytes: number;
  readonly wireBytesBySource: BytesBySource;
}

export interface FetchReport extends FetchProgress {
  readonly durationMs: number;
}
