import { fstatSync, readSync } from 'node:fs';
import type { ChunkFile } from '@quarry/content';
import { freeBytes } from '@quarry/content/chunk-bytes';
import { decodePiece } from '@quarry/content/piece-encoding';
import { fileState } from '@quarry/runtime';
import { ABSENT, BLOCK_BYTES, HEAD_BYTES, headOf, PLAIN } from '../records.ts';
import { bytesOf, matchesDigest, pieceOf } from '../segment-layout.ts';
import type { GrantedSegment } from '../thread-protocol.ts';
import { returnBuffer, takeBuffer } from './buffers.ts';

/** A record with its head, in a buffer from `takeBuffer`. */
export interface OutgoingRecord {
  readonly buffer: Buffer;
  readonly wireBytes: number;
  readonly plainBytes: number;
  readonly chunkCount: number;
  readonly isFrame: boolean;
  /** Its chunks are absent because they are damaged. */
  readonly isDamaged?: boolean;
}

type Segment = Pick<GrantedSegment, 'layout' | 'isChecked'>;

/** The requested chunks from index `at` on. A record has at least one, and more while they fit into `maxBytes`. */
interface Wanted {
  readonly chunks: readonly number[];
  readonly at: number;
  /** At most `BLOCK_BYTES`. */
  readonly maxBytes: number;
}

export function absentRecord(chunkCount: number): OutgoingRecord {
  return recordIn(takeBuffer(HEAD_BYTES), ABSENT, chunkCount, 0);
}

/** Reads the record that begins with `chunks[at]`, which is written in the file. */
export function readRecord(segment: Segment, file: ChunkFile, wanted: Wanted): OutgoingRecord {
  const { piece } = pieceOf(segment.layout, wanted.chunks[wanted.at] ?? 0);
  return ((file.frameBytes[piece] ?? 0) > 0 ? readFramed : readPlain)(segment, file, wanted);
}

function readPlain({ layout, isChecked }: Segment, file: ChunkFile, { chunks, at, maxBytes }: Wanted): OutgoingRecord {
  const first = chunks[at] ?? 0;
  const position = file.positions[first] ?? 0;
  let count = 1;
  for (let next = first + 1; chunks[at + count] === next && file.isWritten[next]; next += 1) {
    const isFramed = (file.frameBytes[Math.floor(next / layout.chunksPerPiece)] ?? 0) > 0;
    const isAdjacent =
      file.fds[next] === file.fds[first] && file.positions[next] === position + bytesOf(layout, first, count);
    if (isFramed || !isAdjacent || bytesOf(layout, first, count + 1) > maxBytes) break;
    count += 1;
  }
  const buffer = takeBuffer(HEAD_BYTES + BLOCK_BYTES);
  const bytesRead = readBody(file, buffer, bytesOf(layout, first, count), first);
  const isGood = (i: number): boolean =>
    bytesOf(layout, first, i + 1) <= bytesRead &&
    (!isChecked || matchesDigest(layout, first + i, buffer, HEAD_BYTES + bytesOf(layout, first, i)));
  let good = 0;
  while (good < count && isGood(good)) good += 1;
  if (good === 0) return damagedRecord(buffer, 1);
  return recordIn(buffer, PLAIN, good, bytesOf(layout, first, good));
}

/** Reads one chunk of a piece that the store keeps as a frame. */
function readFramed({ layout }: Segment, file: ChunkFile, { chunks, at }: Wanted): OutgoingRecord {
  const chunk = chunks[at] ?? 0;
  const { piece, first, count } = pieceOf(layout, chunk);
  const frameBytes = file.frameBytes[piece] ?? 0;
  const buffer = takeBuffer(HEAD_BYTES + Math.max(frameBytes, BLOCK_BYTES));
  const frame = buffer.subarray(HEAD_BYTES, HEAD_BYTES + readBody(file, buffer, frameBytes, first));
  const offset = bytesOf(layout, first, chunk - first);
  try {
    const plain = decodePiece(frame, bytesOf(layout, first, count));
    buffer.set(plain.subarray(offset, offset + bytesOf(layout, chunk)), HEAD_BYTES);
    const isGood = (i: number): boolean => matchesDigest(layout, first + i, plain, bytesOf(layout, first, i));
    const isIntact = Array.from({ length: count }, (_, i) => i).every(isGood);
    freeBytes(plain);
    if (!isIntact) return damagedRecord(buffer, 1);
  } catch {
    return damagedRecord(buffer, 1);
  }
  return recordIn(buffer, PLAIN, 1, bytesOf(layout, chunk));
}

/** Returns the number of bytes that it has read. Data that another program has written into the file never counts. */
function readBody({ fds, positions, state }: ChunkFile, buffer: Buffer, length: number, firstChunk: number): number {
  const fd = fds[firstChunk] ?? -1;
  const position = positions[firstChunk] ?? 0;
  let done = 0;
  try {
    for (let bytes = -1; done < length && bytes !== 0; done += bytes)
      bytes = readSync(fd, buffer, HEAD_BYTES + done, length - done, position + done);
    return state === undefined || fileState(fstatSync(fd, { bigint: true })) === state ? done : 0;
  } catch {
    return 0; // a bad sector
  }
}

function damagedRecord(buffer: Buffer, chunkCount: number): OutgoingRecord {
  returnBuffer(buffer);
  return { ...absentRecord(chunkCount), isDamaged: true };
}

function recordIn(buffer: Buffer, kind: number, chunkCount: number, plainBytes: number): OutgoingRecord {
  buffer.writeUInt32BE(headOf(kind, chunkCount));
  return { buffer, wireBytes: HEAD_BYTES + plainBytes, plainBytes, chunkCount, isFrame: false };
}
