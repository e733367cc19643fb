import type { FileRange } from '@quarry/runtime';
import { openDeviceReader, type DeviceReader } from '@quarry/runtime/device-reader';
import { isBadBlock } from '@quarry/runtime/direct-io';
import { digestOf, isZero } from './chunk-bytes.ts';

/**
 * Reads ranges of open files from the device, bypassing the page cache, and resolves to their concatenated digests. A
 * range that contains only zeros yields 32 zero bytes. One that the device cannot read, or that extends past the end of
 * its file, yields `UNREADABLE_DIGEST`. The file descriptors are not used after the promise has settled.
 * @throws system errors that say nothing about the data, such as EMFILE
 */
export type DigestRanges = (ranges: readonly FileRange[]) => Promise<Uint8Array>;

const DIGEST_BYTES = 32;
/** Stands for data that exists but is unknown, so it matches neither a chunk nor zeros. */
export const UNREADABLE_DIGEST: Uint8Array = new Uint8Array(DIGEST_BYTES).fill(0xff);
/** Adjacent ranges share a read of up to this size. */
const READ_BYTES = 2 ** 20;

/** Synchronous version of `DigestRanges`. Blocks the calling thread on disk I/O. */
export function digestRangesSync(ranges: readonly FileRange[]): Uint8Array {
  const digests = new Uint8Array(ranges.length * DIGEST_BYTES);
  using opened = new DisposableStack();
  const readers = new Map<number, DeviceReader>();
  let at = 0;
  for (const run of adjacentRuns(ranges)) {
    const { fd } = run[0] as FileRange;
    const reader = readers.get(fd) ?? opened.use(openDeviceReader(fd));
    readers.set(fd, reader);
    for (const digest of digestRun(reader, run)) {
      if (digest) digests.set(digest, at);
      at += DIGEST_BYTES;
    }
  }
  return digests;
}

function* adjacentRuns(ranges: readonly FileRange[]): Generator<readonly FileRange[]> {
  let first = 0;
  for (const [i, { fd, position, length }] of ranges.entries()) {
    const next = ranges[i + 1];
    const start = (ranges[first] as FileRange).position;
    const isAdjacent = next?.fd === fd && next.position === position + length;
    if (isAdjacent && next.position + next.length - start <= READ_BYTES) continue;
    yield ranges.slice(first, i + 1);
    first = i + 1;
  }
}

/** Returns undefined for a range of zeros. After a bad block, rereads each range, so that the others stay usable. */
function digestRun(reader: DeviceReader, run: readonly FileRange[]): (Uint8Array | undefined)[] {
  const start = (run[0] as FileRange).position;
  const last = run.at(-1) as FileRange;
  let bytes: Uint8Array;
  try {
    bytes = reader.read(start, last.position + last.length - start);
  } catch (error) {
    if (!isBadBlock(error)) throw error;
    return run.length === 1 ? [UNREADABLE_DIGEST] : run.flatMap((range) => digestRun(reader, [range]));
  }
  return run.map(({ position, length }) => {
    const part = bytes.subarray(position - start, position - start + length);
    if (part.length < length) return UNREADABLE_DIGEST;
    return isZero(part) ? undefined : digestOf(part);
  });
}
