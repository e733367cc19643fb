import { maskedBytes, pieceMask, plainBytesOf, receivedPiece } from '@quarry/content';
import type { SegmentRequest, SegmentStream, Transfer, VerifiedPiece } from '@quarry/content';
import type { Abortable } from '@quarry/runtime';

/** The garbage collector frees shared memory late. So this many buffers of this size are used again. */
const SPARE_BUFFERS = 8;
const BUFFER_BYTES = 2 * 2 ** 20;

/**
 * Like `Transfer.receive`, without the store. If the stream is complete, `onPiece` gets its pieces before `done`. Their
 * bytes are valid until its promise has settled.
 */
export type ReceiveInMemory = (
  request: SegmentRequest,
  options: Abortable & { readonly onPiece: (piece: VerifiedPiece) => Promise<unknown> },
) => SegmentStream;

export function createMemoryStreams(transfer: Pick<Transfer, 'receive'>): ReceiveInMemory {
  const spare: Uint8Array[] = [];
  const take = (bytes: number): Uint8Array =>
    (bytes <= BUFFER_BYTES && spare.pop()) || new Uint8Array(new SharedArrayBuffer(Math.max(bytes, BUFFER_BYTES)));
  const give = (buffer: Uint8Array): void => {
    if (buffer.length === BUFFER_BYTES && spare.length < SPARE_BUFFERS) spare.push(buffer);
  };

  return (request, { signal, onPiece }) => {
    const into = take(plainBytesOf(request.descriptor, request.chunks));
    const stream = transfer.receive({ ...request, into }, { signal });
    const done = stream.done.then((result) => {
      const pieces = result.outcome === 'complete' ? [...piecesIn(into, request)] : [];
      void Promise.allSettled(pieces.map((piece) => onPiece(piece))).then(() => give(into));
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
