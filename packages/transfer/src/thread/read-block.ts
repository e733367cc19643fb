import { readSync } from 'node:fs';
import type { ChunkFile } from '@quarry/content';
import { copyChunk } from '../block-memory.ts';
import type { BlockMemory } from '../block-memory.ts';
import { ABSENT, BLOCK_BYTES, HEAD_BYTES, headOf, PLAIN } from '../blocks.ts';
import { bytesOf, matchesDigest } from '../segment-layout.ts';
import type { SegmentLayout } from '../segment-layout.ts';
import type { GrantedSegment } from '../thread-protocol.ts';
import { returnBuffer, takeBuffer } from './buffers.ts';
import { loadChunks } from './load-chunks.ts';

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
  /** Whether the chunks may be read into memory first. */
  readonly mayLoad: boolean;
}

export function absentBlock(chunkCount: number): OutgoingBlock {
  return blockIn(takeBuffer(), ABSENT, chunkCount, 0);
}

/** Safe to call while another thread is writing the chunk. If this returns true, the data is already in the file. */
function isWritten(file: ChunkFile, chunk: number): boolean {
  return chunk < file.isWritten.length && Atomics.load(file.isWritten, chunk) === 1;
}

/**
 * Reads the block that starts with `chunks[at]`. Returns undefined if that chunk has not arrived yet. If it returns a
 * promise, call it again without `mayLoad` once that has resolved.
 */
export function readBlock(
  memory: BlockMemory,
  segment: Segment,
  file: ChunkFile,
  wanted: Wanted,
): OutgoingBlock | Promise<void> | undefined {
  const { layout, isChecked } = segment;
  const first = wanted.chunks[wanted.at] ?? 0;
  // A peer asks for checked chunks after it has received a corrupt one, so those must come from the file.
  const block = isChecked ? undefined : readFromMemory(memory, segment, wanted);
  if (block || !isWritten(file, first)) return block;
  if (isChecked || !wanted.mayLoad || file.fds[first] !== file.uncachedFd) return readFromFile(segment, file, wanted);
  const countAt = (chunk: number): number => {
    const at = wanted.at + chunk - first;
    const isNext = wanted.chunks[at] === chunk && isWritten(file, chunk);
    return isNext ? countAdjacent(layout, file, { ...wanted, at, maxBytes: BLOCK_BYTES }) : 0;
  };
  return loadChunks(memory, layout, file, { first, countAt });
}

function readFromMemory(
  memory: BlockMemory,
  { layout }: Segment,
  { chunks, at, maxBytes }: Wanted,
): OutgoingBlock | undefined {
  const buffer = takeBuffer();
  let count = 0;
  let bytes = 0;
  for (; at + count < chunks.length; count += 1) {
    const chunk = chunks[at + count] ?? 0;
    if (count > 0 && bytes + bytesOf(layout, chunk) > maxBytes) break;
    if (!copyChunk(memory, layout, chunk, buffer, HEAD_BYTES + bytes)) break;
    bytes += bytesOf(layout, chunk);
  }
  if (count > 0) return blockIn(buffer, PLAIN, count, bytes);
  returnBuffer(buffer);
  return undefined;
}

/** Counts the wanted chunks that are written and adjacent in the file, and fit in one block. */
function countAdjacent(layout: SegmentLayout, file: ChunkFile, { chunks, at, maxBytes }: Wanted): number {
  const first = chunks[at] ?? 0;
  const position = file.positions[first] ?? 0;
  let count = 1;
  for (let next = first + 1; chunks[at + count] === next && isWritten(file, next); next += 1) {
    const isAdjacent =
      file.fds[next] === file.fds[first] && file.positions[next] === position + bytesOf(layout, first, count);
    if (!isAdjacent || bytesOf(layout, first, count + 1) > maxBytes) break;
    count += 1;
  }
  return count;
}

function readFromFile({ layout, isChecked }: Segment, file: ChunkFile, wanted: Wanted): OutgoingBlock {
  const first = wanted.chunks[wanted.at] ?? 0;
  const count = countAdjacent(layout, file, wanted);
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
