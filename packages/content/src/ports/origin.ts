import type { BufferPool, AbortOptions } from '@quarry/runtime';
import type { DedupScope, ImageRef } from '../ids.ts';
import type { ImageHash } from '../image-key.ts';

export interface OriginImage {
  readonly ref: ImageRef;
  /** The display name, which defaults to the ref. */
  readonly name: string;
  readonly imageBytes: number;
  /** Glance's os_hash, or undefined if the origin provides no hash. */
  readonly hash: ImageHash | undefined;
  /** Tags of the image, if the origin supports tags. */
  readonly tags?: readonly string[] | undefined;
  /**
   * True if the image is not public in Glance. Any cloud user may then have chosen its name, tags and ID, so they
   * cannot be trusted.
   */
  readonly isOfUser?: boolean | undefined;
  /** ID of the owning project, which is also set for community images. Undefined if the origin reports no owner. */
  readonly owner?: string | undefined;
  /** The image from which a snapshot's instance was created (`base_image_ref`). Users can set this to any image. */
  readonly baseImage?: ImageRef | undefined;
  /** The image's dedup scope, if the origin reports one. */
  readonly dedupScope?: DedupScope | undefined;
  /** The format that the origin declares, such as `raw` or `qcow2`. Never used to choose the chunker. */
  readonly format: string | undefined;
  /**
   * The file's modification time in Unix milliseconds. Set only by origins that do not report whether an image is
   * complete.
   */
  readonly writtenAtMs?: number | undefined;
  /**
   * An opaque value that changes whenever the content may have changed. It is derived from the hash, or from the
   * modification time and size. A read fails if the version changes.
   */
  readonly version: string;
}

/** A contiguous range of bytes in an image. */
export interface ByteRange {
  readonly offset: number;
  readonly length: number;
}

/** A range whose bytes are all zero. */
export type ZeroRun = ByteRange;

/** An entry found while listing the origin that is not a usable image. */
export interface SkippedItem {
  readonly name: string;
  /** Tells the operator what is wrong and how to fix it. */
  readonly reason: string;
  /** Set if the entry is a readable file of another kind. */
  readonly isNotImage?: true;
}

export interface ListOptions extends AbortOptions {
  readonly onSkipped?: ((item: SkippedItem) => void) | undefined;
}

/**
 * A source of images outside the swarm, such as Glance. Every implementation must meet this contract:
 * - An unreadable entry is passed to `onSkipped` and never aborts a listing. A listing rejects only if the origin
 *   itself cannot be read.
 * - `open` streams bytes [offset, offset + length) of the described version, in order. Each buffer is at most 8 MiB and
 *   is owned by the reader. The stream either delivers exactly that many bytes, or rejects with ORIGIN_CHANGED if the
 *   image has changed, or with ORIGIN_TRUNCATED or ORIGIN_STALLED if data is missing.
 * - If `canRange` returns false, `open` reaches an offset by reading and discarding the preceding bytes. Beyond an
 *   implementation-defined limit it rejects with ORIGIN_NO_RANGE, unless `canRange` was already false before the call
 *   and the caller passes `onSkip`. A range outside the image throws a TypeError.
 * - Errors: ORIGIN_NOT_FOUND (404), ORIGIN_GONE (410), ORIGIN_UNAUTHORIZED (401), ORIGIN_FORBIDDEN (403),
 *   ORIGIN_NO_DATA (204), ORIGIN_UNAVAILABLE (5xx, or a refused or reset connection; retryable), ORIGIN_BAD_RESPONSE
 *   (anything else), ORIGIN_BAD_URL, ORIGIN_CLOSED.
 * - An origin detects its own stalls, but does not retry. Retries and rate limits are implemented by wrappers.
 */
export interface Origin {
  /** `directory` or `glance`, for use in messages, logs and reports. */
  readonly kind: string;
  describe(ref: ImageRef, abortOptions?: AbortOptions): Promise<OriginImage>;
  list(options?: ListOptions): AsyncIterable<OriginImage>;
  open(
    image: OriginImage,
    options?: AbortOptions & {
      readonly offset?: number;
      readonly length?: number;
      /**
       * The pool from which the stream takes its buffers. The reader returns each buffer after use. Each pooled buffer
       * is yielded once, in its entirety.
       */
      readonly pool?: BufferPool | undefined;
      /** Called with the size of each block that is read and discarded. Reading continues once the promise resolves. */
      readonly onSkip?: ((bytes: number) => Promise<void>) | undefined;
      /** Awaits the pause before a retry, so that a rate limiter can lend the read's slot to others meanwhile. */
      readonly onPause?: ((pause: Promise<void>) => Promise<void>) | undefined;
    },
  ): AsyncIterable<Uint8Array>;
  /**
   * Whether `open` can start at an offset without reading the preceding bytes. Some origins only find this out with
   * their first range request.
   */
  canRange(image: OriginImage): boolean;
  /** Returns the large holes in the image's file, in order. They contain only zeros and do not need to be read. */
  holesOf?(image: OriginImage, abortOptions?: AbortOptions): Promise<readonly ZeroRun[]>;
  /** Returns the path of the image's file. Implemented only by origins whose files are on this host. */
  pathOf?(image: OriginImage): string | undefined;
  close(): Promise<void>;
}
