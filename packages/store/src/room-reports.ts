/** The shared memory in which another thread reports what it has written. `ChunkRoom` states the rules. */
import { fullPieceMask, pieceChunks } from '@quarry/content';
import type { ChunkRoom, PackDescriptor } from '@quarry/content';

type Reports = Pick<ChunkRoom, 'isWritten' | 'frameBytes' | 'frameChecks' | 'announcements'>;

export interface WrittenPiece {
  readonly mask: number;
  /** Undefined: the chunks are plain. */
  readonly frame: { readonly bytes: number; readonly check: number } | undefined;
}

const WORD_BYTES = 4;

export function createReports(chunkCount: number, pieceCount: number): Reports {
  const listBytes = WORD_BYTES * pieceCount;
  const memory = new SharedArrayBuffer(WORD_BYTES + 2 * listBytes + chunkCount);
  return {
    announcements: new Int32Array(memory, 0, 1),
    frameBytes: new Int32Array(memory, WORD_BYTES, pieceCount),
    frameChecks: new Uint32Array(memory, WORD_BYTES + listBytes, pieceCount),
    isWritten: new Uint8Array(memory, WORD_BYTES + 2 * listBytes),
  };
}

/** `piece` is counted from the start of the pack, and `at` is the same piece counted from the start of the room. */
export function writtenOf(descriptor: PackDescriptor, reports: Reports, piece: number, at: number): WrittenPiece {
  const { count } = pieceChunks(descriptor, piece);
  let mask = 0;
  for (let i = 0; i < count; i += 1) mask |= Atomics.load(reports.isWritten, at * descriptor.chunksPerPiece + i) << i;
  // The other thread reports a frame before its chunks. In the other order they could pass for plain chunks here.
  const bytes = Atomics.load(reports.frameBytes, at);
  if (bytes <= 0) return { mask, frame: undefined };
  return { mask: fullPieceMask(descriptor, piece), frame: { bytes, check: Atomics.load(reports.frameChecks, at) } };
}

/** Calls the listener after each announcement. Returns a function that stops this. */
export function onAnnouncement({ announcements }: Reports, listener: () => void): () => void {
  let isListening = true;
  const listen = async (): Promise<void> => {
    for (let seen = 0; isListening; ) {
      await Atomics.waitAsync(announcements, 0, seen).value;
      seen = Atomics.load(announcements, 0);
      if (isListening) listener();
    }
  };
  void listen();
  return () => {
    isListening = false;
    Atomics.notify(announcements, 0);
  };
}
