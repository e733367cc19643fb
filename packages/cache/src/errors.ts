import { CodedError, errorCode, messageOf } from '@quarry/runtime';
import type { CodedErrorOptions } from '@quarry/runtime';

export type CacheErrorCode =
  /** The cache was closed. */
  | 'CACHE_CLOSED'
  /** The pack was never added, or has been evicted since. */
  | 'CACHE_PACK_UNKNOWN'
  /** The chunk is not in the cache because it was never written, was corrupt, or has been evicted. */
  | 'CACHE_CHUNK_ABSENT'
  /** The size of the staged data does not match the pack's descriptor, so the data was deleted. */
  | 'CACHE_STAGE_MISMATCH'
  /** The disk is full, or only the reserved space is left. Existing data is unaffected. */
  | 'CACHE_DISK_FULL'
  /** A read or write failed in the operating system. See the error's `cause` for details. */
  | 'CACHE_IO'
  /** Another process is using the cache directory. */
  | 'CACHE_LOCKED'
  /** The data directory has a format that this release of Quarry cannot read. Nothing was changed. */
  | 'CACHE_VERSION'
  /** The path cannot be used as a cache directory: it is a file, is not writable, or contains unrelated files. */
  | 'CACHE_UNUSABLE';

/** The type of all cache errors, except that invalid arguments throw TypeError. */
export class CacheError extends CodedError<CacheErrorCode> {}

const FULL = new Set(['ENOSPC', 'EDQUOT', 'EFBIG']);
/** LevelDB reports system errors only as text, without an error code. */
const FULL_TEXT = /no space left|quota exceeded|file too large/i;

/** Whether an error was caused by a full disk, an exceeded quota or a file size limit. */
export function isDiskFull(error: unknown): boolean {
  for (let each = error; each instanceof Error; each = each.cause) {
    if (each instanceof CacheError && each.code === 'CACHE_DISK_FULL') return true;
    if (FULL.has(errorCode(each) ?? '') || FULL_TEXT.test(each.message)) return true;
  }
  return false;
}

/** Wraps a file or index error in a CacheError. An existing CacheError is returned unchanged. */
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
