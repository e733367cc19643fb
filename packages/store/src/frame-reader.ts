import { ContentError, decodePiece, fullPieceMask, maskedBytes, pieceChunks } from '@quarry/content';
import type { PackDescriptor } from '@quarry/content';
import { allocateBlock } from '@quarry/runtime';
import { checkOfFrame, frameBytes, frameCheck } from './frame-table.ts';
import type { ChunkRun } from './pack-source.ts';
import type { KnownPack } from './pack-table.ts';

/** Reads frames from pack files. The caller checks before and after a call that the piece is stored as a frame. */
export interface FrameReader {
  /** Reads a frame, into `into` if that is large enough. Returns undefined if it is damaged. */
  read(pack: KnownPack, descriptor: PackDescriptor, piece: number, into?: Uint8Array): Promise<Uint8Array | undefined>;
  /** Returns the plain bytes of the piece, which the caller copies. Returns undefined if the frame is damaged. */
  decode(pack: KnownPack, descriptor: PackDescriptor, piece: number): Promise<Uint8Array | undefined>;
}

interface FrameReaderDeps {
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
