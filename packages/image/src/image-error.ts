import { CodedError, errorCode, isCodedError, messageOf } from '@quarry/runtime';

export type ImageErrorCode =
  /** The source could not be read, or changed meanwhile. Nothing was published. */
  | 'IMAGE_SOURCE_FAILED'
  /** The source has another size than announced. Nothing was published. */
  | 'IMAGE_SIZE_MISMATCH'
  /** The image does not have the expected hash. */
  | 'IMAGE_HASH_MISMATCH'
  /** The image is larger than the format or the daemon's memory limit allows. */
  | 'IMAGE_TOO_LARGE'
  /** The disk of the cache or of the destination is full. */
  | 'IMAGE_NO_SPACE'
  /** The cache failed. The cause has the details. */
  | 'IMAGE_CACHE_FAILED'
  /** A thread for hashing ended. Nothing was published or written. */
  | 'IMAGE_THREAD_FAILED'
  /** No host and no origin has the image. */
  | 'IMAGE_NOT_FOUND'
  /** Only untrusted hosts have signed the image. */
  | 'IMAGE_UNTRUSTED'
  /** No host can tell which chunks the image consists of. */
  | 'IMAGE_UNKNOWN_LAYOUT'
  /** The list of chunks contradicts the packs that it refers to. */
  | 'IMAGE_BAD_MANIFEST'
  /** Chunks of the image are missing, and no host could send them. */
  | 'IMAGE_CHUNKS_ABSENT'
  /** A chunk in the cache is damaged, and could not be downloaded again. */
  | 'IMAGE_CHUNK_BAD'
  /** The origin has other data than the image that was published. */
  | 'IMAGE_ORIGIN_MISMATCH'
  /** The destination exists and may not be overwritten. */
  | 'IMAGE_DESTINATION_EXISTS'
  /** The destination is no regular file, or cannot be written. */
  | 'IMAGE_DESTINATION_UNUSABLE'
  /** No host and no origin sent the next bytes in time. */
  | 'IMAGE_STALLED'
  /** The requested part is outside of the image. */
  | 'IMAGE_BAD_RANGE';

export class ImageError extends CodedError<ImageErrorCode> {}

/** Turns an error of the cache into an ImageError. An abort and an ImageError stay as they are. */
export function cacheFailure(doing: string, cause: unknown, signal: AbortSignal | undefined): unknown {
  if (signal?.aborted || cause instanceof ImageError) return cause;
  const code = errorCode(cause);
  if (code === 'CACHE_DISK_FULL' || code === 'ENOSPC') {
    return new ImageError(
      'IMAGE_NO_SPACE',
      `the disk of the cache became full while ${doing}. Free some space, or lower cache.maxBytes`,
      {
        cause,
        canRetry: true,
      },
    );
  }
  if (!isCodedError(cause) && code === undefined) return cause; // a bug: keep its stack
  return new ImageError('IMAGE_CACHE_FAILED', `the cache failed while ${doing}: ${messageOf(cause)}`, {
    cause,
    details: { cacheCode: code },
  });
}
