import type { BytesBySource, DedupScope, ImageHash, ImageRef, OpenedImage } from '@quarry/content';
import type { DownloadBytes, DownloadEnd, Origin, ProgressSource, DownloadClient } from '@quarry/content';
import type { BufferPool } from '@quarry/runtime';

/**
 * The headers that identify the caller. They are never logged or written to disk. All of them are sent to Glance, and
 * the tokens are also sent to a seeder.
 */
export interface GlanceCaller {
  /**
   * The headers as the caller sent them, keyed by lowercase name: `x-auth-token`, `x-service-token`,
   * `x-openstack-request-id` and so on.
   */
  readonly headers: Readonly<Record<string, string>>;
}

/** An image whose data has not been uploaded to Glance yet. */
export interface PendingImage {
  readonly ref: ImageRef;
  /** `public`, or the owner's project. */
  readonly dedupScope: DedupScope;
  /** The image name in Glance, which the user chooses. */
  readonly name?: string;
  /** The `base_image_ref` property. A snapshot shares most of its data with this image. */
  readonly baseImage: ImageRef | undefined;
  /** The `instance_uuid` property. Snapshots of the same instance share most of their chunks. */
  readonly instance: string | undefined;
}

/**
 * An image as Glance just described it to this caller. The content is identified by the hash and size, not by the ID.
 */
export interface GlanceImage extends PendingImage {
  /** The image name in Glance, or the ID if the image has no name. */
  readonly name: string;
  /** See `OriginImage.isOfUser`. */
  readonly isOfUser?: boolean | undefined;
  readonly imageBytes: number;
  readonly hash: ImageHash;
  /** The `disk_format` field, such as `qcow2` or `raw`. */
  readonly diskFormat?: string | undefined;
  /** The `created_at` field in Unix milliseconds. Only Glance can set it. */
  readonly createdAtMs?: number | undefined;
  /** Whether the image has a signature (`img_signature`) that Nova might verify. */
  readonly isSigned?: boolean | undefined;
}

/**
 * Reads an upload into buffers from `pool`, and can be called only once. Every buffer except the last is full. The
 * caller must return the buffers to the pool.
 */
export type ReadUpload = (pool: BufferPool) => AsyncIterable<Uint8Array>;

/** The client of an upload. */
export interface Uploader {
  readonly caller: GlanceCaller;
  /**
   * Asks Glance for another image with the uploader's tokens. Resolves to undefined unless the image is active and the
   * uploader is allowed to download it, and rejects if that cannot be determined.
   */
  readonly findAllowed: (ref: ImageRef, options: { readonly signal: AbortSignal }) => Promise<GlanceImage | undefined>;
  /** Resolves once the ingest should start reading, because the upload has finished or is blocked. Never rejects. */
  readonly overdue: Promise<'finished' | 'blocked'>;
}

interface IngestOptions {
  readonly confirm: (imageBytes: number) => Promise<ImageHash>;
  readonly uploader: Uploader;
  readonly signal: AbortSignal;
}

/** Registers the source of a download's progress statistics. Called before the first bytes are available. */
type Follow = (source: ProgressSource) => void;

/** An origin that reads from Glance with the credentials of the client that requested the download. */
export type GlanceOrigin = Pick<Origin, 'kind' | 'open' | 'canRange'>;

/**
 * The node services that the gateway depends on. Contract:
 * - Every method except `limit` is called only after Glance has just authorized this caller to read the image.
 * - `open` resolves once the first bytes are available, so any earlier error is a rejection. It chooses between the
 *   cluster and `origin` as the source, and applies the rate limit for Glance reads.
 * - `ingest` reads an upload to the end, and offers the image to the seeders once `confirm` has resolved. `confirm`
 *   receives the total size and resolves to Glance's hash, which is unverified until a seeder has checked the data
 *   against it. If `confirm` or `read` rejects, or the signal aborts, all data of the image is discarded. `ingest` must
 *   not delay the upload for longer than the disk requires.
 * - `forget` deletes the image from this host and reports the deletion to the seeders.
 * - `limit` applies the rate limit for Glance reads to data that is relayed without going through `open`.
 */
export interface ImageService {
  open(
    image: GlanceImage,
    options: {
      readonly origin: GlanceOrigin;
      /** Zero-based offset of the first byte to read. */
      readonly offset: number;
      readonly length: number;
      readonly signal: AbortSignal;
      /** Whether to wait for a seeder to read and sign the image if it has not been signed yet. */
      readonly awaitsSeeder: boolean;
      readonly client?: DownloadClient;
      /** Called with the reason when a source fails or is abandoned. Must not throw. */
      readonly onProblem: (reason: string) => void;
      readonly follow: Follow;
    },
  ): Promise<OpenedImage>;
  ingest(image: PendingImage, read: ReadUpload, options: IngestOptions): Promise<void>;
  /**
   * Records which caller is requesting an image. Called before `open`, before `PreparedDisks.plan`, and before `ingest`
   * finishes.
   */
  noteCaller?(image: ImageRef, caller: GlanceCaller): void;
  forget(image: GlanceImage): Promise<void>;
  limit(
    bytes: AsyncIterable<Uint8Array>,
    options: { readonly signal: AbortSignal; readonly caller?: GlanceCaller },
  ): AsyncIterable<Uint8Array>;
}

/**
 * Prepares base files, and the disks of instances being unshelved, so that Nova does not have to download their images.
 */
export interface PreparedDisks {
  /**
   * Called whenever a client fetches image metadata, which Nova does before and after each download. The request that
   * follows an upload is an exception. Resolves to:
   * - a `Preparation` if one can replace the download;
   * - `placed` if it turns out that `isPlaced` should have resolved to true, as it can after a restart;
   * - undefined for a regular download.
   *
   * Rejects if the image must not be served to Nova.
   */
  plan(
    image: GlanceImage,
    options: { readonly caller: GlanceCaller; readonly client?: DownloadClient; readonly signal: AbortSignal },
  ): Promise<Preparation | 'placed' | undefined>;
  /**
   * Called before `plan`, whatever the image's status. Resolves to whether a preparation has just replaced this
   * caller's file with the raw image, in which case `plan` is not called. Must not reject.
   */
  isPlaced?(image: ImageRef, caller: GlanceCaller): Promise<boolean>;
  /**
   * Called when a client requests image data. Also called when Glance does not return the image's metadata, because
   * Nova then copies the base file from another host. In that case there is no `caller`. Must not throw.
   */
  noteDownload?(image: ImageRef, caller?: GlanceCaller): void;
  /** Called when a client requests image metadata, before Glance is asked. Must not throw. */
  noteMetadataRequest?(image: ImageRef, caller: GlanceCaller): void;
  /** Called instead of `plan` for an active image that has no Glance hash that Quarry can verify. Must not throw. */
  noteNoHash?(image: Omit<GlanceImage, 'hash' | 'imageBytes'>, caller: GlanceCaller): void;
  /** Called regularly while the standby also has connections from Nova. Must not throw. */
  noteStandby?(): void;
}

/** Planned work that can replace one download. A preparation holds no resources until it runs. */
export interface Preparation {
  readonly image: GlanceImage;
  /**
   * Replaces the file that Nova is downloading with the raw image and, for an unshelve, also writes the instance's
   * disk. Contract:
   * - It is called only after Glance has authorized the download.
   * - If it resolves to true, the files are in place and Nova must be sent an empty body.
   * - If it resolves to false, `beginResponse` was not called, and the image can be sent as usual.
   * - If it rejects, the download must be aborted.
   */
  run(options: {
    /** The client that requested the download. Its tokens can be newer than the ones passed to `plan`. */
    readonly caller: GlanceCaller;
    /**
     * Looks up the snapshot's base image with the caller's tokens. Resolves to undefined if the caller is not allowed to
     * download it, and rejects if that cannot be determined.
     */
    readonly findAllowed: (
      ref: ImageRef,
      options: { readonly signal: AbortSignal },
    ) => Promise<GlanceImage | undefined>;
    /** Sends the response headers, which causes Nova to open and truncate its file. */
    readonly beginResponse: () => void;
    /**
     * Blocks other downloads of the image until the result is disposed, and throws if one is already running. While no
     * other download runs, seeing Nova open its file after `beginResponse` proves that this client is Nova.
     */
    readonly excludeOthers: () => Disposable;
    /**
     * Reads the image from Glance with the client's token. The preparation is responsible for applying the rate limit.
     */
    readonly origin: GlanceOrigin;
    readonly signal: AbortSignal;
  }): Promise<boolean>;
}

/** How a request for image data was served. */
export type Served =
  /** Served from chunks on this host and its peers. */
  | 'quarry'
  /** Served with data from Glance. */
  | 'passed'
  /** Served with an empty body, because the raw image was already put in place. */
  | 'prepared'
  /** The download started but then failed. */
  | 'interrupted';

/**
 * An audit log entry for a download. Quarry keeps its own audit log because Glance does not see reads served from the
 * cache. Entries never contain any part of a token.
 */
export interface ServedDownload {
  /** The `x-openstack-request-id` header, which also appears in Nova's log. */
  readonly requestId: string | undefined;
  /** Address and port of the client. */
  readonly client: string;
  readonly userAgent: string | undefined;
  readonly image: string;
  readonly dedupScope: string;
  readonly method: string;
  readonly status: number;
  readonly served: Served;
  /** Number of body bytes sent. */
  readonly sentBytes: number;
  readonly bytesBySource: BytesBySource;
  readonly firstByteMs: number | undefined;
  readonly durationMs: number;
  /** Time spent waiting for the client to read. Not measured if Glance's response was relayed unchanged. */
  readonly readerMs?: number | undefined;
  /** A code that explains why the download was aborted, or why it was forwarded to Glance. */
  readonly reason: string | undefined;
  /** Message of the error that aborted the download. */
  readonly message?: string | undefined;
}

export interface FinishedUpload {
  readonly image: string;
  readonly status: number;
  readonly receivedBytes: number;
  readonly seeded: 'seeded' | 'not-seeded';
  readonly reason: string | undefined;
  readonly durationMs: number;
  /** The `x-openstack-request-id` header. */
  readonly requestId?: string | undefined;
  /** Undefined if Glance did not return the image's metadata. */
  readonly metadata?: Pick<PendingImage, 'name' | 'instance' | 'dedupScope'> | undefined;
}

/** Receives gateway events. Its methods must not throw. */
export interface GatewayObserver {
  /** Called once for every request that received a response, whatever its type. */
  answered(route: string, status: number, durationMs: number): void;
  /**
   * Called when a download starts, and returns a function to call when it ends. Not called for preparations, because
   * they are recorded separately.
   */
  began?(image: string, bytes: () => DownloadBytes): (end: DownloadEnd) => void;
  /** Called once for each image data request that Glance authorized. */
  served(entry: ServedDownload): void;
  /**
   * Called when an upload ends. Reports whether Glance accepted the upload and whether this host cached (seeded) it.
   */
  uploaded(entry: FinishedUpload): void;
}
