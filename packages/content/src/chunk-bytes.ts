/**
 * The functions that worker threads need. Loading this file takes a few milliseconds, much less than the whole package.
 */
export { digestOf } from './digest.ts';

const ZEROS = Buffer.alloc(64 * 1024);

/**
 * Whether every byte is 0; true for an empty array. Returns at the first byte that is not 0, and compares at memory
 * speed otherwise.
 */
export function isZero(bytes: Uint8Array): boolean {
  const length = bytes.length;
  if (length === 0) return true;
  if (bytes[0] !== 0 || bytes[length - 1] !== 0 || bytes[length >> 1] !== 0) return false;
  for (let at = 0; at < length; at += ZEROS.length) {
    const part = Math.min(ZEROS.length, length - at);
    if (ZEROS.compare(bytes, at, at + part, 0, part) !== 0) return false;
  }
  return true;
}

/**
 * Frees the memory of a buffer immediately. The garbage collector counts only the small object, and would leave
 * hundreds of megabytes allocated. Frees the whole buffer even if the bytes are only a part of it, so no other code
 * may use any of it. Ignores shared memory and small buffers.
 */
export function freeBytes({ buffer }: Uint8Array): void {
  if (buffer instanceof ArrayBuffer && buffer.byteLength > LARGEST_POOL_BYTES) buffer.transfer(0);
}

/** Node allocates small buffers as parts of a shared one (8 KiB by default). */
const LARGEST_POOL_BYTES = 64 * 1024;
