/**
 * Encodes and decodes the zstd frames (RFC 8878) in `FRAME` blocks. The caller must free each result with `freeBytes`.
 */
import { constants, zstdCompressSync, zstdDecompressSync } from 'node:zlib';
import { freeBytes } from '@quarry/content/chunk-bytes';
import { BLOCK_BYTES } from '../blocks.ts';

/** Level 1 compresses disk image blocks by 2.7x. Level -3 is at most a third faster and reaches only 2.2x. */
const LEVEL = 1;
/** Larger than any block or compressed block. Otherwise Node.js would allocate a second buffer and copy both. */
const OUTPUT_BYTES = BLOCK_BYTES + 4096;
/** Limits the memory that a frame header can request to 2 MiB. */
const MAX_WINDOW_LOG = 21;

/** `plain` must not exceed `BLOCK_BYTES`, but the resulting frame can. */
export function encodeFrame(plain: Uint8Array): Uint8Array {
  return zstdCompressSync(plain, { chunkSize: OUTPUT_BYTES, params: { [constants.ZSTD_c_compressionLevel]: LEVEL } });
}

/**
 * Returns undefined unless the input is exactly one frame that decodes to at most `BLOCK_BYTES`. Decoding stops at that
 * size.
 */
export function decodeFrame(frame: Uint8Array): Uint8Array | undefined {
  const params = { [constants.ZSTD_d_windowLogMax]: MAX_WINDOW_LOG };
  const options = { maxOutputLength: BLOCK_BYTES, chunkSize: OUTPUT_BYTES, params, info: true };
  try {
    // The Node.js type definitions do not declare the result shape for `info: true`.
    const { buffer, engine } = zstdDecompressSync(frame, options) as unknown as Decoded;
    if (engine.bytesWritten === frame.length) return buffer;
    freeBytes(buffer);
    return undefined;
  } catch {
    return undefined; // the caller reports the source as corrupt
  }
}

interface Decoded {
  readonly buffer: Uint8Array;
  /** `bytesWritten` is the number of input bytes that the decoder consumed. */
  readonly engine: { readonly bytesWritten: number };
}
