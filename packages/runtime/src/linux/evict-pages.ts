import { callLibc } from './libc.ts';

/** SYNC_FILE_RANGE_WAIT_BEFORE, _WRITE and _WAIT_AFTER. Unlike fdatasync(2), this does not flush the device's cache. */
const WRITE_AND_WAIT = 7;
const POSIX_FADV_RANDOM = 1;
const POSIX_FADV_DONTNEED = 4;
/** Returns an error number instead of -1, and only for a descriptor that cannot be read at an offset either. */
const FADVISE = 'int posix_fadvise(int, long, long, int)';
/** The page cache holds folios of up to this size, and keeps one that is only partly inside the evicted range. */
const FOLIO_BYTES = 2 * 2 ** 20;

/**
 * Writes a range's dirty pages to the device and removes the range from the page cache. It also turns off readahead for
 * the descriptor, which would load pages that the next call evicts. Blocks the calling thread.
 * @throws system errors
 */
export function evictPages(fd: number, position: number, length: number): void {
  const from = position - (position % FOLIO_BYTES);
  const bytes = Math.ceil((position + length) / FOLIO_BYTES) * FOLIO_BYTES - from;
  callLibc('int sync_file_range(int, long, long, unsigned int)', fd, from, bytes, WRITE_AND_WAIT);
  for (const advice of [POSIX_FADV_DONTNEED, POSIX_FADV_RANDOM]) callLibc(FADVISE, fd, from, bytes, advice);
}
