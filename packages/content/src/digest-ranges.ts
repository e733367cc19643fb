import { readSync } from 'node:fs';
import type { FileRange } from '@quarry/runtime';
import { digestOf, isZero } from './chunk-bytes.ts';

/**
 * Reads ranges of open files, and resolves to the digest of each, one after another. A range has 32 zero bytes instead
 * if it has only zeros, or if its file ends early. Uses no descriptor after it has settled.
 * @throws the system's errors
 */
export type DigestRanges = (ranges: readonly FileRange[]) => Promise<Uint8Array>;

const DIGEST_BYTES = 32;

let scratch = new Uint8Array();

/** Does the work of `DigestRanges` on this thread, which waits for the disk. */
export function digestRangesSync(ranges: readonly FileRange[]): Uint8Array {
  const digests = new Uint8Array(ranges.length * DIGEST_BYTES);
  for (const [i, range] of ranges.entries()) {
    const bytes = readRange(range);
    if (bytes && !isZero(bytes)) digests.set(digestOf(bytes), i * DIGEST_BYTES);
  }
  return digests;
}

/** The bytes are valid until the next call. Undefined if the file ends early. */
function readRange({ fd, position, length }: FileRange): Uint8Array | undefined {
  if (scratch.length < length) scratch = new Uint8Array(length);
  for (let done = 0; done < length; ) {
    const bytesRead = readSync(fd, scratch, done, length - done, position + done);
    if (bytesRead === 0) return undefined;
    done += bytesRead;
  }
  return scratch.subarray(0, length);
}
