/** Descriptors and buffers for direct I/O, which bypasses the page cache. See O_DIRECT in open(2). */
import { constants, openSync } from 'node:fs';
import { errorCode } from './coded-error.ts';

/** The alignment of offsets, lengths and buffers that is valid on every device. */
export const PAGE_BYTES = 4096;

/** Allocates a page-aligned buffer. V8 maps a resizable buffer as whole pages, whereas others come from malloc. */
export function allocateAligned(bytes: number): Uint8Array {
  return new Uint8Array(new ArrayBuffer(bytes, { maxByteLength: bytes }), 0, bytes);
}

/** How Linux reports a bad sector, a failed integrity check or corrupt file system metadata. */
const BAD_BLOCK_CODES = new Set(['EIO', 'ENODATA', 'EILSEQ', 'EBADMSG', 'EUCLEAN']);

export function isBadBlock(error: unknown): boolean {
  return BAD_BLOCK_CODES.has(errorCode(error) ?? '');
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
