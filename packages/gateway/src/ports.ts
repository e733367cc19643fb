import type { BytesBySource, DedupScope, ImageHash, ImageRef, OpenedImage } from '@quarry/content';
import type { DownloadBytes, DownloadEnd, Origin, ProgressSource, DownloadClient } from '@quarry/content';
import type { BufferPool } from '@quarry/runtime';

/**
 * Headers that identify the caller. They are never written to a log or a file. Glance gets all of them, and a seeder
 * gets the tokens.
 */
export interface GlanceCaller {
  /** By lower-case name: `x-auth-token`, `x-service-token`, `x-openstack-request-id`, … as the caller sent them. */
  readonly headers: Readonly<Record<string, string>>;
}

/** An image whose data Glance does not have yet. */
export interface PendingImage {
  readonly ref: ImageRef;
  /** `public`, or the owner's project. */
  readonly dedupScope: DedupScope;
  /** The property `base_image_ref`. That image has most of the data of a snapshot. */
  readonly baseImage: ImageRef | undefined;
  /** The property `instance_uuid`. Snapshots of the same instance share most of their chunks. */
  readonly instance: string | undefined;
}

/** An image as Glance has just shown it to this caller. Hash and size identify its content; the id does not. */
export interface GlanceImage extends PendingImage {
  /** The name in Glance, or the id if the image has no name. */
  readonly name: string;
  /** As in OriginImage. */
  readonly isOfUser?: boolean | undefined;
  readonly imageBytes: number;
  readonly hash: ImageHash;
  /** `disk_format`: `qcow2`, `raw`, … */
  readonly diskFormat?: string | undefined;
  /** `created_at` in Unix milliseconds. Only Glance sets it. */
  readonly createdAtMs?: number | undefined;
  /** Whether the image has a signature (`img_signature`) that Nova may verify. */
  readonly isSigned?: boolean | undefined;
}

/** Reads an upload once, into buffers of `pool`. All but the last one are full. The caller gives them back. */
export type ReadUpload = (pool: BufferPool) => AsyncIterable<Uint8Array>;

/** Takes the source of a download's figures, before its first bytes are ready. */
type Follow = (source: ProgressSource) => void;

/** Glance as the caller of a download may read it. */
export type GlanceOrigin = Pick<Origin, 'kind' | 'open' | 'canRange'>;

/**
 * The parts of a node that the gateway uses. Laws:
 * - A method other than `limit` is called only after Glance has just allowed this caller to read the image.
 * - `open` resolves when the first bytes are ready, so that earlier errors are rejections. It decides whether the
 *   cluster or `origin` sends them, and applies the limit.
 * - `ingest` reads an upload to its end, and offers the image to the seeders when `confirm` has resolved. `confirm`
 *   gets the size of all bytes, and resolves to Glance's hash. That hash proves nothing about these bytes until a
 *   seeder has compared them with it. If `confirm` or `read` reject, or the signal aborts, nothing of the image
 *   remains. It must not delay the reader before it for longer than the disk needs.
 * - `forget` deletes the image on this host, and reports the deletion to the seeders.
 * - `limit` passes on data that Glance sends past `open`, as fast as the limit on reads from Glance allows.
 */
export interface ImageService {
  open(
    image: GlanceImage,
    options: {
      readonly origin: GlanceOrigin;
      /** First byte; 0 is the image's first. */
      readonly offset: number;
      readonly length: number;
      readonly signal: AbortSignal;
      /** Whether the download waits for a seeder to read and sign an image that none has signed yet. */
      readonly awaitsSeeder: boolean;
      readonly client?: DownloadClient;
      /** Called with the reason why a source failed or was left. Must not throw. */
      readonly onTrouble: (reason: string) => void;
      readonly follow: Follow;
    },
  ): Promise<OpenedImage>;
  ingest(
    image: PendingImage,
    read: ReadUpload,
    options: { readonly confirm: (imageBytes: number) => Promise<ImageHash>; readonly signal: AbortSignal },
  ): Promise<void>;
  /** Called before `open`, `PreparedDisks.plan` and the end of `ingest`, with the caller whose request it is. */
  noteCaller?(image: ImageRef, caller: GlanceCaller): void;
  forget(image: GlanceImage): Promise<void>;
  limit(
    bytes: AsyncIterable<Uint8Array>,
    options: { readonly signal: AbortSignal; readonly caller?: GlanceCaller },
  ): AsyncIterable<Uint8Array>;
}

/** Prepares base files and the disks of unshelved instances, so that Nova need not download their images. */
export interface PreparedDisks {
  /**
   * Called whenever a client gets the metadata of an image, which Nova does before and after each download. Resolves to
   * undefined for the ordinary download, and to `placed` if a preparation has just replaced Nova's file with the raw
   * form of the image. Rejects if Nova must not get the image.
   */
  plan(
    image: GlanceImage,
    options: {
      readonly caller: GlanceCaller;
      readonly client?: DownloadClient;
      /** Asks Glance for another image. Undefined if the same caller may not read it. Rejects if that stays unknown. */
      readonly findAllowed: (
        ref: ImageRef,
        abortOptions: { readonly signal: AbortSignal },
      ) => Promise<GlanceImage | undefined>;
      readonly signal: AbortSignal;
    },
  ): Promise<Preparation | 'placed' | undefined>;
  /** Called when a client asks for the data of an image, and when Glance does not show it the image. Must not throw. */
  noteDownload?(image: ImageRef): void;
  /** Called instead of `plan` if Glance has no hash of an active image that Quarry can check. Must not throw. */
  noteNoHash?(image: Omit<GlanceImage, 'hash' | 'imageBytes'>, caller: GlanceCaller): void;
}

/** Work that can replace one download. It holds no resources until it runs. */
export interface Preparation {
  readonly image: GlanceImage;
  /**
   * Puts the raw form of the image in place of Nova's download, and the disk of an unshelved instance. Laws:
   * - The caller runs it only after Glance has allowed the download.
   * - True: the files are in place. Nova must get an empty body.
   * - False: `beginAnswer` was not called, and the image may follow.
   * - If it rejects, the download must be aborted.
   */
  run(options: {
    /** The client of the download. Its tokens may be newer than those of the plan. */
    readonly caller: GlanceCaller;
    /** Sends the headers, after which Nova opens and empties its file. */
    readonly beginAnswer: () => void;
    /**
     * Makes other downloads of the image wait until the result is disposed. Throws if one is running. So if Nova opens
     * its file after `beginAnswer`, this client is Nova.
     */
    readonly excludeOthers: () => Disposable;
    /** Reads the image from Glance with the client's token. The preparation applies the limit. */
    readonly origin: GlanceOrigin;
    readonly signal: AbortSignal;
  }): Promise<boolean>;
}

/** How a request for an image's data was answered. */
export type Served =
  /** From chunks of this host and its peers. */
  | 'quarry'
  /** With data from Glance. */
  | 'passed'
  /** With an empty body: the raw form of the image is in place. */
  | 'prepared'
  /** The download began and then failed. */
  | 'interrupted';

/** One line of the audit log, which is needed because Glance does not see these reads. Contains nothing of a token. */
export interface ServedDownload {
  /** The header `x-openstack-request-id`, which is also in Nova's log. */
  readonly requestId: string | undefined;
  /** Address and port of the connection. */
  readonly client: string;
  readonly userAgent: string | undefined;
  readonly image: string;
  readonly dedupScope: string;
  readonly method: string;
  readonly status: number;
  readonly served: Served;
  /** Bytes of the body that were sent. */
  readonly sentBytes: number;
  readonly bytesBySource: BytesBySource;
  readonly firstByteMs: number | undefined;
  readonly durationMs: number;
  /** Time spent waiting for the client to read. Not measured if Glance's answer was passed on unchanged. */
  readonly readerMs?: number | undefined;
  /** Why it was passed on, or aborted: an error's code. */
  readonly reason: string | undefined;
  /** Message of the error that aborted the download. */
  readonly message?: string | undefined;
}

/** Receives the events of the gateway. Must not throw. */
export interface GatewayObserver {
  /** Once for each answered request, whatever it was. */
  answered(route: string, status: number, durationMs: number): void;
  /** A download has begun, and runs until the result is called. A preparation has its own record instead. */
  began?(image: string, bytes: () => DownloadBytes): (end: DownloadEnd) => void;
  /** Once for each request for an image's data that Glance allowed. */
  served(entry: ServedDownload): void;
  /** An upload has ended: whether Glance took it, and whether it was seeded here. */
  uploaded(entry: {
    readonly image: string;
    readonly status: number;
    readonly receivedBytes: number;
    readonly seeded: 'seeded' | 'not-seeded';
    readonly reason: string | undefined;
    readonly durationMs: number;
  }): void;
}
