import { pieceMask } from '@quarry/content';
import type { ChunkSet, PackDescriptor, PackStore, PieceSource, PieceWant, SegmentStream } from '@quarry/content';
import type { Abortable, Clock } from '@quarry/runtime';

/** Chunks of one segment that an origin is to bring. */
export interface OriginPart {
  readonly origin: PieceSource;
  readonly chunks: ChunkSet;
  readonly onError: (error: unknown) => void;
}

/** Reads a segment that no host has from origins into the store. The origins apply the limit. */
export function receiveFromOrigin(
  deps: { readonly store: Pick<PackStore, 'writePiece'>; readonly clock: Clock },
  { descriptor, parts }: { readonly descriptor: PackDescriptor; readonly parts: Iterable<OriginPart> },
  { signal }: Abortable,
): SegmentStream {
  const { store, clock } = deps;
  const beganAtMs = clock.now();
  let wireBytes = 0;
  let plainBytes = 0;
  let writeMs = 0;
  let firstByteMs: number | undefined;
  const onBytes = (bytes: number): void => {
    firstByteMs ??= clock.now() - beganAtMs;
    wireBytes += bytes;
  };
  /** Resolves to false if the origin has failed. Rejects with errors of the store. */
  const read = async ({ origin, chunks, onError }: OriginPart): Promise<boolean> => {
    const wants: PieceWant[] = [];
    for (let piece = 0; piece < descriptor.pieceCount; piece += 1) {
      const mask = pieceMask(chunks, piece, descriptor.chunksPerPiece);
      if (mask !== 0 && origin.covers(descriptor.id, piece, mask)) wants.push({ piece, mask });
    }
    let isWriting = false;
    try {
      // Fails a moment later, like a read, so that the other streams of the same notice fail too.
      if (wants.length === 0) await Promise.reject(new Error('the origin cannot read parts of this image'));
      for await (const piece of origin.readPieces(descriptor.id, wants, { signal, onBytes })) {
        const atMs = clock.now();
        isWriting = true;
        await store.writePiece(piece);
        isWriting = false;
        writeMs += clock.now() - atMs;
        plainBytes += piece.plainBytes;
      }
      return true;
    } catch (error) {
      if (isWriting) throw error;
      if (!signal.aborted) onError(error);
      return false;
    }
  };
  const soFar = () =>
    ({ outcome: 'aborted', plainBytes, wireBytes, firstByteMs, limitMs: 0, verifyMs: 0, writeMs }) as const;
  const run = async (): SegmentStream['done'] => {
    let isGood = true;
    for (const part of parts) isGood = !signal.aborted && (await read(part)) && isGood;
    const ownOutcome = isGood ? 'complete' : 'failed';
    const outcome = signal.aborted ? 'aborted' : ownOutcome;
    return { ...soFar(), outcome };
  };
  return { receivedBytes: () => Math.max(wireBytes, plainBytes), soFar, done: run() };
}
