/** The shared memory in which another thread reports what it has written. `WriteTarget` states the rules. */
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

/** The mask of the written chunks of a piece. `piece` counts within the pack, and `at` within the target. */
export function writtenOf(descriptor: PackDescriptor, reports: Reports, piece: number, at: number): number {
  const { count } = pieceChunks(descriptor, piece);
  let mask = 0;
  for (let i = 0; i < count; i += 1) mask |= Atomics.load(reports.isWritten, at * descriptor.chunksPerPiece + i) << i;
  return mask;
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
