import { readSync } from 'node:fs';
import type { FileRange } from '@quarry/runtime';
import { digestOf, isZero } from './chunk-bytes.ts';

/**
 * Reads ranges of open files and resolves to their concatenated digests. A range that contains only zeros, or extends
 * past the end of its file, yields 32 zero bytes instead of a digest. The file descriptors are not used after the
 * promise has settled.
 * @throws the system error if a read fails
 */
export type DigestRanges = (ranges: readonly FileRange[]) => Promise<Uint8Array>;

const DIGEST_BYTES = 32;

let scratch = new Uint8Array();

/** Synchronous version of `DigestRanges`. Blocks the calling thread on disk I/O. */
export function digestRangesSync(ranges: readonly FileRange[]): Uint8Array {
  const digests = new Uint8Array(ranges.length * DIGEST_BYTES);
  for (const [i, range] of ranges.entries()) {
    const bytes = readRange(range);
    if (bytes && !isZero(bytes)) digests.set(digestOf(bytes), i * DIGEST_BYTES);
  }
  return digests;
}

/**
 * Reads a range into a scratch buffer that is valid until the next call. Returns undefined if the file is too short.
 */
function readRange({ fd, position, length }: FileRange): Uint8Array | undefined {
  if (scratch.length < length) scratch = new Uint8Array(length);
  for (let done = 0; done < length; ) {
    const bytesRead = readSync(fd, scratch, done, length - done, position + done);
    if (bytesRead === 0) return undefined;
    done += bytesRead;
  }
  return scratch.subarray(0, length);
}
