import { BLOCK_BYTES, HEAD_BYTES, MAX_BODY_BYTES } from '../records.ts';

/** Unused buffers for usual records, and for frames. The system allocates only the pages that are written. */
const small = { bytes: HEAD_BYTES + BLOCK_BYTES, maxUnused: 32, unused: [] as Buffer[] };
const large = { bytes: HEAD_BYTES + MAX_BODY_BYTES, maxUnused: 8, unused: [] as Buffer[] };

/** Returns a buffer of at least this size. It contains bytes of earlier streams. */
export function takeBuffer(bytes: number): Buffer {
  const pool = bytes <= small.bytes ? small : large;
  return pool.unused.pop() ?? Buffer.allocUnsafeSlow(pool.bytes);
}

export function returnBuffer(buffer: Buffer): void {
  const pool = buffer.length === small.bytes ? small : large;
  if (pool.unused.length < pool.maxUnused) pool.unused.push(buffer);
}
