import { readSync } from 'node:fs';
import type { ChunkFile } from '@quarry/content';
import { ABSENT, HEAD_BYTES, headOf, PLAIN } from '../blocks.ts';
import { bytesOf, matchesDigest } from '../segment-layout.ts';
import type { GrantedSegment } from '../thread-protocol.ts';
import { takeBuffer } from './buffers.ts';

/** A block, including its header, in a buffer from `takeBuffer`. */
export interface OutgoingBlock {
  readonly buffer: Buffer;
  readonly wireBytes: number;
  readonly plainBytes: number;
  readonly chunkCount: number;
  readonly isFrame: boolean;
  /** Whether the chunks are reported as absent because they are damaged. */
  readonly isDamaged?: boolean;
}

type Segment = Pick<GrantedSegment, 'layout' | 'isChecked'>;

/**
 * The requested chunks, starting at index `at`. A block contains at least one chunk, and as many as fit in `maxBytes`.
 */
interface Wanted {
  readonly chunks: readonly number[];
  readonly at: number;
  /** At most `BLOCK_BYTES`. */
  readonly maxBytes: number;
}

export function absentBlock(chunkCount: number): OutgoingBlock {
  return blockIn(takeBuffer(), ABSENT, chunkCount, 0);
}

/** Safe to call while another thread is writing the chunk. If this returns true, the data is already in the file. */
export function isWritten(file: ChunkFile, chunk: number): boolean {
  return chunk < file.isWritten.length && Atomics.load(file.isWritten, chunk) === 1;
}

/** Reads the block that starts with `chunks[at]`, which must already be written to the file. */
export function readBlock(
  { layout, isChecked }: Segment,
  file: ChunkFile,
  { chunks, at, maxBytes }: Wanted,
): OutgoingBlock {
  const first = chunks[at] ?? 0;
  const position = file.positions[first] ?? 0;
  let count = 1;
  for (let next = first + 1; chunks[at + count] === next && isWritten(file, next); next += 1) {
    const isAdjacent =
      file.fds[next] === file.fds[first] && file.positions[next] === position + bytesOf(layout, first, count);
    if (!isAdjacent || bytesOf(layout, first, count + 1) > maxBytes) break;
    count += 1;
  }
  const buffer = takeBuffer();
  const bytesRead = readBody(file, buffer, bytesOf(layout, first, count), first);
  const isGood = (i: number): boolean =>
    bytesOf(layout, first, i + 1) <= bytesRead &&
    (!isChecked || matchesDigest(layout, first + i, buffer, HEAD_BYTES + bytesOf(layout, first, i)));
  let good = 0;
  while (good < count && isGood(good)) good += 1;
  if (good === 0) return { ...blockIn(buffer, ABSENT, 1, 0), isDamaged: true };
  return blockIn(buffer, PLAIN, good, bytesOf(layout, first, good));
}

/** Returns the number of bytes read. */
function readBody({ fds, positions }: ChunkFile, buffer: Buffer, length: number, firstChunk: number): number {
  const fd = fds[firstChunk] ?? -1;
  const position = positions[firstChunk] ?? 0;
  let done = 0;
  try {
    for (let bytes = -1; done < length && bytes !== 0; done += bytes)
      bytes = readSync(fd, buffer, HEAD_BYTES + done, length - done, position + done);
    return done;
  } catch {
    return 0; // for example, a bad sector
  }
}

function blockIn(buffer: Buffer, kind: number, chunkCount: number, plainBytes: number): OutgoingBlock {
  buffer.writeUInt32BE(headOf(kind, chunkCount));
  return { buffer, wireBytes: HEAD_BYTES + plainBytes, plainBytes, chunkCount, isFrame: false };
}
