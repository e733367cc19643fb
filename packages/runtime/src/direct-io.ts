/** Reads and buffers for direct I/O, which bypasses the page cache. See O_DIRECT in open(2). */
import { closeSync, constants, openSync, readSync } from 'node:fs';
import { errorCode } from './coded-error.ts';
import { evictPages } from './linux/evict-pages.ts';

/** The alignment of offsets, lengths and buffers that is valid on every device. */
export const PAGE_BYTES = 4096;

/** Allocates a page-aligned buffer. V8 maps a resizable buffer as whole pages, whereas others come from malloc. */
export function allocateAligned(bytes: number): Uint8Array {
  return new Uint8Array(new ArrayBuffer(bytes, { maxByteLength: bytes }), 0, bytes);
}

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

/** How Linux reports a bad sector, a failed integrity check or corrupt file system metadata. */
const BAD_BLOCK_CODES = new Set(['EIO', 'ENODATA', 'EILSEQ', 'EBADMSG', 'EUCLEAN']);

export function isBadBlock(error: unknown): boolean {
  return BAD_BLOCK_CODES.has(errorCode(error) ?? '');
}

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

/** Returns undefined on a file system without direct I/O, such as tmpfs, where QEMU also reads the page cache. */
export function reopenDirect(fd: number, access: number): number | undefined {
  try {
    return openSync(`/proc/self/fd/${fd}`, access | constants.O_DIRECT);
  } catch (error) {
    if (errorCode(error) !== 'EINVAL') throw error;
    return undefined;
  }
}
