import {
  chunksPerPieceFor,
  digestOf,
  hasChunk,
  ContentError,
  decodePiece,
  fullPieceMask,
  maskedBytes,
  pieceChunks,
} from '@quarry/content';
import type { ChunkSet, PackDescriptor } from '@quarry/content';
import { allocateBlock } from '@quarry/runtime';
import type { KnownPack } from './pack-table.ts';
import type { ChunkRun } from './present-chunks.ts';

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

/** Reads frames from pack files. The caller checks before and after a call that the piece is stored as a frame. */
export interface FrameReader {
  /** Reads a frame, into `into` if that is large enough. Returns undefined if it is damaged. */
  read(pack: KnownPack, descriptor: PackDescriptor, piece: number, into?: Uint8Array): Promise<Uint8Array | undefined>;
  /** Returns the plain bytes of the piece, which the caller copies. Returns undefined if the frame is damaged. */
  decode(pack: KnownPack, descriptor: PackDescriptor, piece: number): Promise<Uint8Array | undefined>;
}

export interface FrameReaderDeps {
  /** Reads bytes of the pack file from the first chunk of the run on. Returns their number. */
  readonly readRaw: (pack: KnownPack, descriptor: PackDescriptor, run: ChunkRun, into: Uint8Array) => Promise<number>;
}

/** The last decoded piece, because callers often read one chunk after the other. */
interface Decoded {
  readonly pack: KnownPack;
  readonly piece: number;
  /** If chunks of the pack were dropped since, this piece may be invalid. */
  readonly lossCount: number;
  readonly plain: Promise<Uint8Array | undefined>;
}

export function createFrameReader({ readRaw }: FrameReaderDeps): FrameReader {
  let last: Decoded | undefined;

  const read: FrameReader['read'] = async (pack, descriptor, piece, into) => {
    const { frames } = pack.presence;
    const bytes = frameBytes(frames, piece);
    const check = frameCheck(frames, piece);
    const frame = into && into.length >= bytes ? into.subarray(0, bytes) : allocateBlock(bytes);
    const bytesRead = await readRaw(pack, descriptor, pieceChunks(descriptor, piece), frame);
    return bytesRead === bytes && checkOfFrame(frame) === check ? frame : undefined;
  };
  const decodeNow = async (
    pack: KnownPack,
    descriptor: PackDescriptor,
    piece: number,
  ): Promise<Uint8Array | undefined> => {
    const frame = await read(pack, descriptor, piece);
    if (!frame) return undefined;
    try {
      return decodePiece(frame, maskedBytes(descriptor, piece, fullPieceMask(descriptor, piece)));
    } catch (error) {
      if (error instanceof ContentError) return undefined;
      throw error;
    }
  };
  return {
    read,
    async decode(pack, descriptor, piece) {
      const { lossCount } = pack.presence;
      if (last?.pack === pack && last.piece === piece && last.lossCount === lossCount) return await last.plain;
      const mine: Decoded = { pack, piece, lossCount, plain: decodeNow(pack, descriptor, piece) };
      last = mine;
      try {
        return await mine.plain;
      } catch (error) {
        if (last === mine) last = undefined; // so that the next call reads again
        throw error;
      }
    },
  };
}
