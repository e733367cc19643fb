import type { OriginImage } from '@quarry/content';
import { CodedError } from '@quarry/runtime';

/** Defaults for all origins. Times are in milliseconds and sizes are in bytes. */
export const originDefaults = {
  /**
   * Maximum time without receiving data. If a file in the Glance store is too short, Glance stops sending but keeps the
   * connection open.
   */
  idleTimeoutMs: 30_000,
  /**
   * Maximum number of bytes that `open` reads and discards to reach an offset. Larger offsets fail with
   * ORIGIN_NO_RANGE.
   */
  maxDiscardBytes: 67_108_864,
  /** Size of each file read. */
  fileBufferBytes: 1_048_576,
  /**
   * Maximum size of a response other than image data, after long strings are truncated. Typical Glance image metadata
   * is about 1 KiB.
   */
  maxMetadataBytes: 4_194_304,
  /** Maximum page size for Glance image lists. Glance's own default is 25, and its maximum is 1,000. */
  pageImages: 250,
  /** A token is renewed this long before it expires, or earlier if a tenth of its lifetime is longer than this. */
  renewBeforeMs: 120_000,
  /** How long to wait before retrying credentials that were rejected. */
  refusedMs: 60_000,
  /** Number of images for which an origin remembers that range requests are not supported. */
  maxKnownImages: 10_000,
};

export type OriginErrorCode =
  /** The image does not exist, or is not visible to this account (404). */
  | 'ORIGIN_NOT_FOUND'
  /** The image was deleted (410). */
  | 'ORIGIN_GONE'
  /** The origin requires a token, or rejected the one that was sent (401). */
  | 'ORIGIN_UNAUTHORIZED'
  /** This account or process is not allowed to read the image, or the image is deactivated (403). */
  | 'ORIGIN_FORBIDDEN'
  /** The image has no data, because it is queued or still being saved, or because its data was lost (204). */
  | 'ORIGIN_NO_DATA'
  /** The image has changed since its metadata was read. */
  | 'ORIGIN_CHANGED'
  /** The data ended before the end of the image. */
  | 'ORIGIN_TRUNCATED'
  /** The origin sent no data for `origin.idleTimeoutMs`. */
  | 'ORIGIN_STALLED'
  /** The origin cannot serve a byte range from the middle of the image. */
  | 'ORIGIN_NO_RANGE'
  /** Reading the image has failed so often that Quarry has given up. The message contains the last error. */
  | 'ORIGIN_RETRIES_EXHAUSTED'
  /** The origin is unreachable, overloaded or failing (5xx, 429). Retry later. */
  | 'ORIGIN_UNAVAILABLE'
  /** The response violates the protocol, or is a redirect, which Quarry does not follow. */
  | 'ORIGIN_BAD_RESPONSE'
  /** The origin URL is unusable. */
  | 'ORIGIN_BAD_URL'
  /** The credentials are unreadable, incomplete, or accessible to other users. */
  | 'ORIGIN_BAD_CREDENTIALS'
  /** The origin was closed. */
  | 'ORIGIN_CLOSED';

/**
 * The error type for all origin failures, except invalid arguments (TypeError) and aborts (the signal's reason). Origin
 * errors never contain a token.
 */
export class OriginError extends CodedError<OriginErrorCode> {}

export function changedError(image: OriginImage): OriginError {
  const message = `image ${image.ref} changed while Quarry was reading it. Try again`;
  return new OriginError('ORIGIN_CHANGED', message, { details: { ref: image.ref, version: image.version } });
}

export function stalledError(what: string, timeoutMs: number): OriginError {
  const message = `${what}: no data received for ${timeoutMs / 1000} s. Check the load on the origin and its storage`;
  return new OriginError('ORIGIN_STALLED', message, { details: { timeoutMs }, canRetry: true });
}
