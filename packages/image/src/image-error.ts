import { codesOf, CodedError, errorCode, isCodedError, messageOf } from '@quarry/runtime';

export type ImageErrorCode =
  /** The source could not be read, or changed while it was being read. Nothing was published. */
  | 'IMAGE_SOURCE_FAILED'
  /** The source's size differs from its declared size. Nothing was published. */
  | 'IMAGE_SIZE_MISMATCH'
  /** The image does not match its expected hash. */
  | 'IMAGE_HASH_MISMATCH'
  /** The image exceeds the limits of the format or the daemon's memory limit. */
  | 'IMAGE_TOO_LARGE'
  /** The cache disk or the destination disk is full. */
  | 'IMAGE_NO_SPACE'
  /** A cache operation failed. See the error's cause for details. */
  | 'IMAGE_CACHE_FAILED'
  /** A hashing thread exited. Nothing was published or written. */
  | 'IMAGE_THREAD_FAILED'
  /** The image was not found on any host or in the origin. */
  | 'IMAGE_NOT_FOUND'
  /** Only untrusted hosts have signed the image. */
  | 'IMAGE_UNTRUSTED'
  /** No host can provide the list of chunks that make up the image. */
  | 'IMAGE_UNKNOWN_LAYOUT'
  /** The manifest is inconsistent with the packs that it refers to. */
  | 'IMAGE_BAD_MANIFEST'
  /** Chunks of the image are missing, and no host could send them. */
  | 'IMAGE_CHUNKS_ABSENT'
  /** A cached chunk is corrupt and could not be downloaded again. */
  | 'IMAGE_CHUNK_BAD'
  /** The origin's data differs from the published image. */
  | 'IMAGE_ORIGIN_MISMATCH'
  /** The destination already exists, and overwriting is not allowed. */
  | 'IMAGE_DESTINATION_EXISTS'
  /** The destination is not a regular file, or cannot be written. */
  | 'IMAGE_DESTINATION_UNUSABLE'
  /** The download timed out waiting for data from other hosts and the origin. */
  | 'IMAGE_STALLED'
  /** The requested range is outside the image. */
  | 'IMAGE_BAD_RANGE';

export class ImageError extends CodedError<ImageErrorCode> {}

/**
 * Converts a cache error to an ImageError. Abort reasons and ImageErrors are returned unchanged. `doing` follows
 * "while" in the message.
 */
export function cacheFailure(doing: string, cause: unknown, signal: AbortSignal | undefined): unknown {
  if (signal?.aborted || cause instanceof ImageError) return cause;
  const code = errorCode(cause);
  if (code === 'CACHE_DISK_FULL' || code === 'ENOSPC') {
    return new ImageError(
      'IMAGE_NO_SPACE',
      `the cache disk ran out of space while ${doing}. Free some space, or lower cache.maxBytes`,
      {
        cause,
        canRetry: true,
      },
    );
  }
  if (!isCodedError(cause) && code === undefined) return cause; // a bug, so preserve its stack trace
  return new ImageError('IMAGE_CACHE_FAILED', `the cache failed while ${doing}: ${messageOf(cause)}`, {
    cause,
    details: { cacheCode: code },
  });
}

/** Whether the error, or one of its causes, means that an image is too large or too fragmented for Quarry. */
export function isTooLarge(error: unknown): boolean {
  return codesOf(error).some((code) => code === 'IMAGE_TOO_LARGE' || code === 'CONTENT_TOO_LARGE');
}
