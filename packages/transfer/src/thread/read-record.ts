import { fstatSync, readSync } from 'node:fs';
import type { ChunkFile } from '@quarry/content';
import { freeBytes } from '@quarry/content/chunk-bytes';
import { fileState } from '@quarry/runtime';
import { ABSENT, BLOCK_BYTES, FRAME, HEAD_BYTES, headOf, PLAIN } from '../records.ts';
import { bytesOf, continuesWith, matchesDigest, pieceOf } from '../segment-layout.ts';
import type { GrantedSegment } from '../thread-protocol.ts';
import { returnBuffer, takeBuffer } from './buffers.ts';
import { tryDecode } from './room-writer.ts';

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

export function absentRecord(chunkCount: number): OutgoingRecord {
  return recordIn(takeBuffer(HEAD_BYTES), ABSENT, { chunkCount, bodyBytes: 0, plainBytes: 0 });
}

/** Reads the record that begins with `chunks[at]`, which is written in the file. */
export function readRecord(segment: Segment, file: ChunkFile, chunks: readonly number[], at: number): OutgoingRecord {
  const { piece } = pieceOf(segment.layout, chunks[at] ?? 0);
  return ((file.frameBytes[piece] ?? 0) > 0 ? readFramed : readPlain)(segment, file, chunks, at);
}

function readPlain(
  { layout, isChecked }: Segment,
  file: ChunkFile,
  chunks: readonly number[],
  at: number,
): OutgoingRecord {
  const first = chunks[at] ?? 0;
  const position = file.positions[first] ?? 0;
  let count = 1;
  for (let next = first + 1; chunks[at + count] === next && file.isWritten[next]; next += 1) {
    const isFramed = (file.frameBytes[Math.floor(next / layout.chunksPerPiece)] ?? 0) > 0;
    const isAdjacent =
      file.fds[next] === file.fds[first] && file.positions[next] === position + bytesOf(layout, first, count);
    if (isFramed || !isAdjacent || bytesOf(layout, first, count + 1) > BLOCK_BYTES) break;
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
  const bodyBytes = bytesOf(layout, first, good);
  return recordIn(buffer, PLAIN, { chunkCount: good, bodyBytes, plainBytes: bodyBytes });
}

/** A whole piece is sent as its frame, and a part of it as plain chunks. */
function readFramed(
  { layout, isChecked }: Segment,
  file: ChunkFile,
  chunks: readonly number[],
  at: number,
): OutgoingRecord {
  const run = pieceOf(layout, chunks[at] ?? 0);
  const { piece, first, count } = run;
  const wanted = chunks.slice(at, at + count).filter((chunk) => chunk < first + count);
  const isWhole = continuesWith(chunks, at, run);
  const [frameBytes, plainBytes] = [file.frameBytes[piece] ?? 0, bytesOf(layout, first, count)];
  const buffer = takeBuffer(HEAD_BYTES + (isWhole ? frameBytes : plainBytes));
  const bytesRead = readBody(file, buffer, frameBytes, first);
  if (bytesRead < frameBytes) return damagedRecord(buffer, wanted.length);
  const asFrame = (): OutgoingRecord =>
    recordIn(buffer, FRAME, { chunkCount: count, bodyBytes: frameBytes, plainBytes });
  if (isWhole && !isChecked) return asFrame();

  const plain = tryDecode(buffer.subarray(HEAD_BYTES, HEAD_BYTES + frameBytes), plainBytes);
  if (!plain) return damagedRecord(buffer, wanted.length);
  const offsetOf = (chunk: number): number => bytesOf(layout, first, chunk - first);
  try {
    if (isChecked && !wanted.every((chunk) => matchesDigest(layout, chunk, plain, offsetOf(chunk))))
      return damagedRecord(buffer, wanted.length);
    if (isWhole) return asFrame();
    let bodyBytes = 0;
    for (const chunk of wanted) {
      buffer.set(plain.subarray(offsetOf(chunk), offsetOf(chunk + 1)), HEAD_BYTES + bodyBytes);
      bodyBytes += bytesOf(layout, chunk);
    }
    return recordIn(buffer, PLAIN, { chunkCount: wanted.length, bodyBytes, plainBytes: bodyBytes });
  } finally {
    freeBytes(plain);
  }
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

function recordIn(
  buffer: Buffer,
  kind: number,
  { chunkCount, bodyBytes, plainBytes }: Record<'chunkCount' | 'bodyBytes' | 'plainBytes', number>,
): OutgoingRecord {
  const isFrame = kind === FRAME;
  buffer.writeUInt32BE(headOf(kind, isFrame ? bodyBytes : chunkCount));
  return { buffer, wireBytes: HEAD_BYTES + bodyBytes, plainBytes, chunkCount, isFrame };
}
