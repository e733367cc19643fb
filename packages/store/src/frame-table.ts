import { chunksPerPieceFor, digestOf, hasChunk } from '@quarry/content';
import type { ChunkSet } from '@quarry/content';

/**
 * The frames of a pack: size and checksum for each piece, or size 0 if the piece is stored as plain chunks. Packs
 * without frames have no table. One with 256 pieces has 1,792 bytes, so a TiB of packs needs 7 MiB.
 * The checksum consists of 4 bytes of the frame's BLAKE3. It finds damage before a frame is decoded.
 */
export type FrameTable = Uint8Array;

/** Little-endian: 3 bytes for the size, 4 for the checksum. */
const ENTRY_BYTES = 7;
/** Space for 36 large tables. */
const BLOCK_BYTES = 64 * 1024;
let block = new ArrayBuffer(0);
let usedBytes = 0;

export function createFrameTable(chunkCount: number): FrameTable {
  return new Uint8Array(tableBytes(chunkCount));
}

/**
 * For tables that exist as long as their pack. They are parts of large blocks, because an ArrayBuffer for each would
 * need hundreds of bytes more. A short-lived table would keep its whole block in memory.
 */
export function createLastingFrameTable(chunkCount: number): FrameTable {
  const byteLength = tableBytes(chunkCount);
  if (usedBytes + byteLength > block.byteLength) [block, usedBytes] = [new ArrayBuffer(BLOCK_BYTES), 0];
  const table = new Uint8Array(block, usedBytes, byteLength);
  usedBytes += byteLength;
  return table;
}

function tableBytes(chunkCount: number): number {
  return ENTRY_BYTES * Math.ceil(chunkCount / chunksPerPieceFor(chunkCount));
}

export function piecesOf(frames: FrameTable): number {
  return frames.length / ENTRY_BYTES;
}

export function checkOfFrame(frame: Uint8Array): number {
  const [a = 0, b = 0, c = 0, d = 0] = digestOf(frame);
  return (a | (b << 8) | (c << 16) | (d << 24)) >>> 0;
}

/** Size of a frame; 0 if the piece has none. */
export function frameBytes(frames: FrameTable | undefined, piece: number): number {
  return frames ? littleEndian(frames, ENTRY_BYTES * piece, 3) : 0;
}

export function frameCheck(frames: FrameTable | undefined, piece: number): number {
  return frames ? littleEndian(frames, ENTRY_BYTES * piece + 3, 4) : 0;
}

export function setFrame(frames: FrameTable, piece: number, bytes: number, check: number): void {
  const at = ENTRY_BYTES * piece;
  for (let i = 0; i < 3; i += 1) frames[at + i] = bytes >>> (8 * i);
  for (let i = 0; i < 4; i += 1) frames[at + 3 + i] = check >>> (8 * i);
}

/** Returns a number below 2^32. */
function littleEndian(bytes: Uint8Array, at: number, count: number): number {
  let value = 0;
  for (let i = count - 1; i >= 0; i -= 1) value = (value << 8) | (bytes[at + i] ?? 0);
  return value >>> 0;
}

export function clearFrame(frames: FrameTable, piece: number): void {
  setFrame(frames, piece, 0, 0);
}

/**
 * Returns a copy with the frames of the pieces in `chunks`, or undefined if there are none. `chunks` contains either
 * all chunks of a frame or none.
 */
export function framesWithin(frames: FrameTable | undefined, chunks: ChunkSet): FrameTable | undefined {
  if (!frames) return undefined;
  const chunksPerPiece = chunksPerPieceFor(chunks.chunkCount);
  const within = new Uint8Array(frames);
  let hasFrames = false;
  for (let piece = 0; piece < piecesOf(within); piece += 1) {
    if (frameBytes(within, piece) === 0) continue;
    if (hasChunk(chunks, piece * chunksPerPiece)) hasFrames = true;
    else clearFrame(within, piece);
  }
  return hasFrames ? within : undefined;
}
