import { closeSync, constants, readSync } from 'node:fs';
import { allocateAligned, PAGE_BYTES, reopenDirect } from '../direct-io.ts';
import { callLibc } from './libc.ts';

/** Reads what is on the device, which a page in the kernel's cache can hide. Its calls block the calling thread. */
export interface DeviceReader extends Disposable {
  /**
   * Returns the bytes of a range at any offset, or fewer at the end of the file. They are valid until this thread's next
   * read. The range is first written to the device and evicted from the page cache, so that a later buffered read does not
   * find an older copy either.
   * @throws system errors
   */
  read(position: number, length: number): Uint8Array;
}

/** SYNC_FILE_RANGE_WAIT_BEFORE, _WRITE and _WAIT_AFTER. Unlike fdatasync(2), this does not flush the device's cache. */
const WRITE_AND_WAIT = 7;
const POSIX_FADV_RANDOM = 1;
const POSIX_FADV_DONTNEED = 4;
/** Returns an error number instead of -1, and only for a descriptor that cannot be read at an offset either. */
const FADVISE = 'int posix_fadvise(int, long, long, int)';
/** The page cache holds folios of up to this size, and keeps one that is only partly inside the evicted range. */
const FOLIO_BYTES = 2 * 2 ** 20;

let buffer: Uint8Array = new Uint8Array();

/** @throws system errors */
export function openDeviceReader(fd: number): DeviceReader {
  const direct = reopenDirect(fd, constants.O_RDONLY);
  return {
    read(position, length) {
      const skipped = position % PAGE_BYTES;
      const alignedBytes = Math.ceil((skipped + length) / PAGE_BYTES) * PAGE_BYTES;
      if (buffer.length < alignedBytes) buffer = allocateAligned(alignedBytes);
      // Some file systems accept O_DIRECT but still read the page cache, such as btrfs for compressed data and ext4 with
      // `data=journal`.
      evictPages(direct ?? fd, position, length);
      let done = 0;
      // A direct read can continue only at a page boundary, and it ends elsewhere only at the end of the file.
      while (done < alignedBytes && done % PAGE_BYTES === 0) {
        const bytesRead = readSync(direct ?? fd, buffer, done, alignedBytes - done, position - skipped + done);
        if (bytesRead === 0) break;
        done += bytesRead;
      }
      return buffer.subarray(skipped, Math.min(done, skipped + length));
    },
    [Symbol.dispose]() {
      if (direct !== undefined) closeSync(direct);
    },
  };
}

/**
 * Writes a range's dirty pages to the device and removes the range from the page cache. It also turns off readahead for
 * the descriptor, which would load pages that the next call evicts. Blocks the calling thread.
 * @throws system errors
 */
function evictPages(fd: number, position: number, length: number): void {
  const from = position - (position % FOLIO_BYTES);
  const bytes = Math.ceil((position + length) / FOLIO_BYTES) * FOLIO_BYTES - from;
  callLibc('int sync_file_range(int, long, long, unsigned int)', fd, from, bytes, WRITE_AND_WAIT);
  for (const advice of [POSIX_FADV_DONTNEED, POSIX_FADV_RANDOM]) callLibc(FADVISE, fd, from, bytes, advice);
}
