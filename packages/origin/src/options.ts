import type { OriginImage } from '@quarry/content';
import { CodedError } from '@quarry/runtime';

/** Defaults of all origins. Times are in milliseconds, sizes in bytes. */
export const originDefaults = {
  /**
   * Maximum time without data. If a file of the store is too short, Glance stops sending but keeps the connection open.
   */
  idleTimeoutMs: 30_000,
  /** Maximum number of bytes that `open` reads and discards to reach an offset. Longer: ORIGIN_NO_RANGE. */
  maxDiscardBytes: 67_108_864,
  /** Size of one read from a file. */
  fileBufferBytes: 1_048_576,
  /** Read-ahead of each HTTP stream. */
  bodyBufferBytes: 1_048_576,
  /** Maximum size of an answer without image data, after long strings are cut. A record of Glance has about 1 KiB. */
  maxRecordBytes: 4_194_304,
  /** Maximum number of images per page of Glance's list. Glance's own default is 25, and its maximum 1,000. */
  pageImages: 250,
  /** A token is renewed this time before it expires, or when less than a tenth of its lifetime remains. */
  renewBeforeMs: 120_000,
  /** Time after which rejected credentials are tried again. */
  refusedMs: 60_000,
  /** Number of images for which an origin remembers whether ranges work. */
  maxKnownImages: 10_000,
};

export type OriginErrorCode =
  /** The image does not exist, or not for this account (404). */
  | 'ORIGIN_NOT_FOUND'
  /** The image was deleted (410). */
  | 'ORIGIN_GONE'
  /** The origin requires a token, or rejects this one (401). */
  | 'ORIGIN_UNAUTHORIZED'
  /** This account or process may not read the image, or the image is deactivated (403). */
  | 'ORIGIN_FORBIDDEN'
  /** The image has no data: it is queued or being saved, or its data is lost (204). */
  | 'ORIGIN_NO_DATA'
  /** The image has changed since its description was read. */
  | 'ORIGIN_CHANGED'
  /** The data ended before the end of the image. */
  | 'ORIGIN_TRUNCATED'
  /** The origin sent nothing for `origin.idleTimeoutMs`. */
  | 'ORIGIN_STALLED'
  /** The origin cannot send a part from the middle of the image. */
  | 'ORIGIN_NO_RANGE'
  /** The origin cannot be reached, is overloaded or failed (5xx, 429). Try again later. */
  | 'ORIGIN_UNAVAILABLE'
  /** The answer does not follow the protocol, or is a redirect. Quarry follows no redirects. */
  | 'ORIGIN_BAD_RESPONSE'
  /** The URL of the origin cannot be used. */
  | 'ORIGIN_BAD_URL'
  /** The credentials cannot be read, are incomplete, or other users can read them. */
  | 'ORIGIN_BAD_CREDENTIALS'
  /** The origin was closed. */
  | 'ORIGIN_CLOSED';

/** All errors of origins, except wrong arguments (TypeError) and the signal's reason. Never contains a token. */
export class OriginError extends CodedError<OriginErrorCode> {}

export function changedError(image: OriginImage): OriginError {
  const message = `image ${image.ref} changed while Quarry read it. Try again`;
  return new OriginError('ORIGIN_CHANGED', message, { details: { ref: image.ref, version: image.version } });
}
