import { maskedBytes, pieceMask, plainBytesOf, receivedPiece } from '@quarry/content';
import type { SegmentRequest, SegmentStream, Transfer, VerifiedPiece } from '@quarry/content';
import { createBufferAllocator, type Abortable, type Clock } from '@quarry/runtime';

/** Buffers of this size are pooled, because the garbage collector is slow to free shared memory. */
const BUFFER_BYTES = 2 * 2 ** 20;

/**
 * Like `Transfer.receive`, but bypasses the cache. If the stream completes, `onPiece` is called for each piece before
 * `done` resolves. A piece's bytes remain valid until the promise returned by `onPiece` settles.
 */
export type ReceiveInMemory = (
  request: SegmentRequest,
  options: Abortable & { readonly onPiece: (piece: VerifiedPiece) => Promise<unknown> },
) => SegmentStream;

export function createMemoryStreams(transfer: Pick<Transfer, 'receive'>, clock: Clock): ReceiveInMemory {
  const pool = createBufferAllocator({ bufferBytes: BUFFER_BYTES, isShared: true, clock }).openPool();
  const take = (bytes: number): Uint8Array =>
    bytes <= BUFFER_BYTES ? pool.take() : new Uint8Array(new SharedArrayBuffer(bytes));

  return (request, { signal, onPiece }) => {
    const into = take(plainBytesOf(request.descriptor, request.chunks));
    const stream = transfer.receive({ ...request, into }, { signal });
    const done = stream.done.then((result) => {
      const pieces = result.outcome === 'complete' ? [...piecesIn(into, request)] : [];
      void Promise.allSettled(pieces.map((piece) => onPiece(piece))).then(() => pool.give(into));
      return result;
    });
    return { ...stream, done };
  };
}

function* piecesIn(bytes: Uint8Array, { descriptor, chunks }: SegmentRequest): Generator<VerifiedPiece> {
  let at = 0;
  for (let piece = 0; piece < descriptor.pieceCount; piece += 1) {
    const mask = pieceMask(chunks, piece, descriptor.chunksPerPiece);
    if (mask === 0) continue;
    const length = maskedBytes(descriptor, piece, mask);
    yield receivedPiece(descriptor, piece, mask, bytes.subarray(at, at + length));
    at += length;
  }
}
