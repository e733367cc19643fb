/**
 * Shared memory through which the transfer thread reports the chunks it has written. `WriteTarget` defines the
 * protocol.
 */
import { pieceChunks } from '@quarry/content';
import type { WriteTarget, PackDescriptor } from '@quarry/content';

type Reports = Pick<WriteTarget, 'isWritten' | 'announcements'>;

const WORD_BYTES = 4;

export function createReports(chunkCount: number): Reports {
  const memory = new SharedArrayBuffer(WORD_BYTES + chunkCount);
  return {
    announcements: new Int32Array(memory, 0, 1),
    isWritten: new Uint8Array(memory, WORD_BYTES),
  };
}

/**
 * Returns a bitmask of the written chunks in a piece. `piece` is the piece's index in the pack, and `at` is its index
 * in the write target.
 */
export function writtenOf(descriptor: PackDescriptor, reports: Reports, piece: number, at: number): number {
  const { count } = pieceChunks(descriptor, piece);
  let mask = 0;
  for (let i = 0; i < count; i += 1) mask |= Atomics.load(reports.isWritten, at * descriptor.chunksPerPiece + i) << i;
  return mask;
}

/**
 * Calls `listener` whenever the transfer thread signals that it has written chunks. Returns a function that
 * unsubscribes.
 */
export function onAnnouncement({ announcements }: Reports, listener: () => void): () => void {
  let isListening = true;
  const listen = async (): Promise<void> => {
    for (let seen = 0; isListening;) {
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
