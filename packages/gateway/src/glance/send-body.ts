import type { ClientRequest } from 'node:http';
import { Readable } from 'node:stream';

/**
 * An HTTP chunk ends at every multiple of this size. Node.js combines all writes of one tick into a single chunk, and
 * Glance under uWSGI fails an upload if a chunk exceeds `chunked-input-limit`, which is 1 MiB by default. With the RBD
 * store, it also fails unless a chunk ends exactly at `rbd_store_chunk_size`, as Nova's chunks do.
 */
const ALIGNMENT_BYTES = 256 * 1024;

/**
 * Sends a body and ends the request. Resolves when the entire body has been sent or the server has stopped reading. If
 * the server stops early, the rest of the client's body is read and discarded, as Glance would do, because the client
 * reads the response only after it has finished sending. Rejects if reading the body fails. `onDone` is called
 * once the kernel has accepted a buffer, which can then be reused.
 */
export async function sendBody(
  body: AsyncIterable<Uint8Array> | Readable,
  request: ClientRequest,
  onDone: ((bytes: Uint8Array) => void) | undefined,
): Promise<void> {
  // Do not destroy the client's request stream, because the response still needs its connection.
  const bytes = body instanceof Readable ? body.iterator({ destroyOnReturn: false }) : body;
  let sentBytes = 0;
  for await (const chunk of bytes as AsyncIterable<Uint8Array>) {
    if (isDisconnected(request)) break;
    const whenOut = onDone && ((error?: Error | null) => error ?? onDone(chunk));
    const pieces = split(chunk, sentBytes);
    for (const piece of pieces) {
      if (isDisconnected(request)) break;
      if (!request.write(piece, piece === pieces.at(-1) ? whenOut : undefined)) await drained(request);
      sentBytes += piece.length;
      if (sentBytes % ALIGNMENT_BYTES === 0) await new Promise((resolve) => process.nextTick(resolve));
    }
  }
  if (isDisconnected(request)) {
    if (body instanceof Readable) body.resume();
    return;
  }
  request.end();
}

/** Splits the bytes at `offset` of the body at each multiple of `ALIGNMENT_BYTES`. */
function split(bytes: Uint8Array, offset: number): readonly Uint8Array[] {
  const pieces: Uint8Array[] = [];
  let from = 0;
  for (let to = ALIGNMENT_BYTES - (offset % ALIGNMENT_BYTES); to < bytes.length; to += ALIGNMENT_BYTES) {
    pieces.push(bytes.subarray(from, to));
    from = to;
  }
  return [...pieces, bytes.subarray(from)];
}

function isDisconnected(request: ClientRequest): boolean {
  return request.destroyed || request.socket?.destroyed === true;
}

function drained(request: ClientRequest): Promise<void> {
  return new Promise((resolve) => {
    const done = (): void => {
      request.off('drain', done);
      request.off('close', done);
      resolve();
    };
    request.on('drain', done);
    request.on('close', done);
  });
}
