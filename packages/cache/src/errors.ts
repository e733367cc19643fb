import { CodedError, errorCode, messageOf } from '@quarry/runtime';
import type { CodedErrorOptions } from '@quarry/runtime';

export type CacheErrorCode =
  /** The cache was closed. */
  | 'CACHE_CLOSED'
  /** The pack was never added, or has been evicted since. */
  | 'CACHE_PACK_UNKNOWN'
  /** The chunk is not in the cache: it was never written, was damaged, or has been evicted. */
  | 'CACHE_CHUNK_ABSENT'
  /** The written data does not have the size of the pack, and was deleted. */
  | 'CACHE_STAGE_MISMATCH'
  /** The disk is full, or only the reserve is left. Existing data is safe. */
  | 'CACHE_DISK_FULL'
  /** The operating system could not read or write. The cause has the reason. */
  | 'CACHE_IO'
  /** Another process uses the directory. */
  | 'CACHE_LOCKED'
  /** A newer version of Quarry wrote the directory. */
  | 'CACHE_VERSION'
  /** The directory cannot contain a cache: it is a file, not writable, or has other content. */
  | 'CACHE_UNUSABLE';

/** All errors of the cache, except wrong arguments (TypeError). */
export class CacheError extends CodedError<CacheErrorCode> {}

const FULL = new Set(['ENOSPC', 'EDQUOT', 'EFBIG']);
/** LevelDB returns only the text of a system error. */
const FULL_TEXT = /no space left|quota exceeded|file too large/i;

/** Whether the disk, a quota or a file size limit is full. */
export function isDiskFull(error: unknown): boolean {
  for (let each = error; each instanceof Error; each = each.cause) {
    if (each instanceof CacheError && each.code === 'CACHE_DISK_FULL') return true;
    if (FULL.has(errorCode(each) ?? '') || FULL_TEXT.test(each.message)) return true;
  }
  return false;
}

/** Converts an error of a file or of the index. CacheErrors stay unchanged. */
export function ioError(cause: unknown, doing: string, details: CodedErrorOptions['details'] = {}): CacheError {
  if (cause instanceof CacheError) return cause;
  const reason = messageOf(cause instanceof Error && cause.cause instanceof Error ? cause.cause : cause);
  if (isDiskFull(cause)) {
    const message = `the disk is full: ${doing} failed (${reason}). Free some space, or lower cache.maxBytes`;
    return new CacheError('CACHE_DISK_FULL', message, { cause, details, canRetry: true });
  }
  return new CacheError('CACHE_IO', `${doing} failed (${reason}). Check the disk and the system log`, {
    cause,
    details,
  });
}

export function closedError(directory: string): CacheError {
  return new CacheError('CACHE_CLOSED', `the cache in ${directory} is closed`, {
    details: { directory },
  });
}
