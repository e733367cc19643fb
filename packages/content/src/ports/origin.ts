import type { BufferPool, AbortOptions } from '@quarry/runtime';
import type { DedupScope, ImageRef } from '../ids.ts';
import type { ImageHash } from '../image-key.ts';

export interface OriginImage {
  readonly ref: ImageRef;
  /** The display name; the ref if there is no other name. */
  readonly name: string;
  readonly imageBytes: number;
  /** Glance's os_hash; undefined if the origin has none. */
  readonly hash: ImageHash | undefined;
  /** Tags of the image, if the origin supports tags. */
  readonly tags?: readonly string[] | undefined;
  /** Any user of the cloud may have chosen its name, tags and id, because it is not public in Glance. */
  readonly isOfUser?: boolean | undefined;
  /** Id of the project that owns the image, also of a community image. Undefined if the origin states none. */
  readonly owner?: string | undefined;
  /** The image from which a snapshot's instance was started (`base_image_ref`). A user can state any image. */
  readonly baseImage?: ImageRef | undefined;
  /** The domain of the image, if the origin states it. */
  readonly dedupScope?: DedupScope | undefined;
  /** `raw`, `qcow2` and so on, as the origin states it. Never used to choose the chunker. */
  readonly format: string | undefined;
  /**
   * When the file was last written, in Unix milliseconds. Only for origins that do not state whether an image is
   * complete.
   */
  readonly writtenAtMs?: number | undefined;
  /**
   * Changes whenever the content may have changed (from the hash, or the modification time and size). Reads
   * are valid for one version.
   */
  readonly version: string;
}

/** Consecutive bytes of an image. */
export interface ByteRange {
  readonly offset: number;
  readonly length: number;
}

/** A range whose bytes are all zero. */
export type ZeroRun = ByteRange;

/** An item that a listing found but that is not a usable image. */
export interface SkippedItem {
  readonly name: string;
  /** For operators: what is wrong, and what to do. */
  readonly reason: string;
}

export interface ListOptions extends AbortOptions {
  readonly onSkipped?: ((item: SkippedItem) => void) | undefined;
}

/**
 * The source of images outside the swarm. Rules for every implementation:
 * - An unreadable item never ends a listing: it is passed to `onSkipped`. The listing rejects only if the origin itself
 *   cannot be read.
 * - `open` streams the bytes [offset, offset + length) of the described version in order. Each buffer has at most 8 MiB
 *   and belongs to the reader. The stream ends after exactly that many bytes, or rejects: with ORIGIN_CHANGED if the
 *   image has changed, and with ORIGIN_TRUNCATED or ORIGIN_STALLED if bytes are missing.
 * - If `canRange` returns false, `open` with an offset reads and discards the bytes before it. Above a limit of the
 *   implementation it rejects with ORIGIN_NO_RANGE, unless `canRange` was false before and the caller gives `onSkip`.
 *   A range outside of the image is a TypeError.
 * - Errors: ORIGIN_NOT_FOUND (404), ORIGIN_GONE (410), ORIGIN_UNAUTHORIZED (401), ORIGIN_FORBIDDEN (403),
 *   ORIGIN_NO_DATA (204), ORIGIN_UNAVAILABLE (5xx, refused or reset connections; can be retried), ORIGIN_BAD_RESPONSE
 *   (anything else), ORIGIN_BAD_URL, ORIGIN_CLOSED.
 * - An origin does not retry. Retries and the budget are wrappers.
 */
export interface Origin {
  /** For messages, logs and reports: `directory` or `glance`. */
  readonly kind: string;
  describe(ref: ImageRef, abortOptions?: AbortOptions): Promise<OriginImage>;
  list(options?: ListOptions): AsyncIterable<OriginImage>;
  open(
    image: OriginImage,
    options?: AbortOptions & {
      readonly offset?: number;
      readonly length?: number;
      /**
       * Pool for the buffers of the stream. The reader returns each buffer after use. Each buffer of the pool is
       * yielded whole and once.
       */
      readonly pool?: BufferPool | undefined;
      /** Called with the size of each part that is read and discarded. The read continues when it has resolved. */
      readonly onSkip?: ((bytes: number) => Promise<void>) | undefined;
    },
  ): AsyncIterable<Uint8Array>;
  /**
   * Whether `open` can start in the middle without reading the bytes before. Some origins find this out with the first
   * request for a range.
   */
  canRange(image: OriginImage): boolean;
  /** Large holes of the image's file, in order. They contain only zeros and need not be read. */
  holesOf?(image: OriginImage, abortOptions?: AbortOptions): Promise<readonly ZeroRun[]>;
  /** The path of the image's file. Missing in origins without files on this host. */
  pathOf?(image: OriginImage): string | undefined;
  close(): Promise<void>;
}
