/**
 * A lightweight entry point for worker threads. It loads in a few milliseconds, much faster than the entire package.
 */
export { digestOf } from './digest.ts';

const ZEROS = Buffer.alloc(64 * 1024);

/**
 * Whether every byte is 0 (true for an empty array). Stops at the first nonzero byte, and otherwise runs at memory
 * speed.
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
 * Frees a buffer's memory immediately. The garbage collector sees only the small wrapper object, and would leave
 * hundreds of megabytes allocated. The entire underlying buffer is freed even if the argument is a view of part of it,
 * so no other code may be using any of it. Shared memory and small buffers are ignored.
 */
export function freeBytes({ buffer }: Uint8Array): void {
  if (buffer instanceof ArrayBuffer && buffer.byteLength > LARGEST_POOL_BYTES) buffer.transfer(0);
}

/** Node.js allocates small buffers from a shared pool (8 KiB by default), which must not be freed. */
const LARGEST_POOL_BYTES = 64 * 1024;
