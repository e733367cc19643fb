/** The zstd frames (RFC 8878) of `FRAME` records. The caller frees each result with `freeBytes`. */
import { constants, zstdCompressSync, zstdDecompressSync } from 'node:zlib';
import { freeBytes } from '@quarry/content/chunk-bytes';
import { BLOCK_BYTES } from '../records.ts';

/** Level 1 makes blocks of disk images 2.7 times smaller. Level -3 is at most a third faster, and reaches 2.2. */
const LEVEL = 1;
/** Larger than any frame of a block, and than any block. Otherwise Node allocates a second buffer, and copies both. */
const OUTPUT_BYTES = BLOCK_BYTES + 4096;
/** Limits the memory that the header of a frame can demand to 2 MiB. */
const MAX_WINDOW_LOG = 21;

/** `plain` has at most `BLOCK_BYTES`. The frame can be larger than that. */
export function encodeFrame(plain: Uint8Array): Uint8Array {
  return zstdCompressSync(plain, { chunkSize: OUTPUT_BYTES, params: { [constants.ZSTD_c_compressionLevel]: LEVEL } });
}

/** Returns undefined unless the bytes are exactly one frame with at most `BLOCK_BYTES`. Stops decoding at that size. */
export function decodeFrame(frame: Uint8Array): Uint8Array | undefined {
  const params = { [constants.ZSTD_d_windowLogMax]: MAX_WINDOW_LOG };
  const options = { maxOutputLength: BLOCK_BYTES, chunkSize: OUTPUT_BYTES, params, info: true };
  try {
    // The types of Node do not declare the result of `info`.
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
  /** `bytesWritten` counts the input that the decoder has used. */
  readonly engine: { readonly bytesWritten: number };
}
