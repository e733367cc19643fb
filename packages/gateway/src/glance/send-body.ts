import type { ClientRequest } from 'node:http';
import { Readable } from 'node:stream';

/**
 * Node.js combines all writes of one tick into a single HTTP chunk, and Glance fails an upload if a chunk exceeds uWSGI's
 * `chunked-input-limit`, which is 1 MiB by default.
 */
const MAX_BYTES_PER_TICK = 256 * 1024;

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
  let tickBytes = 0;
  for await (const chunk of bytes as AsyncIterable<Uint8Array>) {
    if (isDisconnected(request)) break;
    const whenOut = onDone && ((error?: Error | null) => error ?? onDone(chunk));
    const pieces = split(chunk);
    for (const piece of pieces) {
      if (isDisconnected(request)) break;
      if (!request.write(piece, piece === pieces.at(-1) ? whenOut : undefined)) await drained(request);
      tickBytes += piece.length;
      if (tickBytes < MAX_BYTES_PER_TICK) continue;
      await new Promise((resolve) => process.nextTick(resolve));
      tickBytes = 0;
    }
  }
  if (isDisconnected(request)) {
    if (body instanceof Readable) body.resume();
    return;
  }
  request.end();
}

/** A `Readable` yields all of its buffered data at once, which can exceed the limit in a single write. */
function split(bytes: Uint8Array): readonly Uint8Array[] {
  if (bytes.length <= MAX_BYTES_PER_TICK) return [bytes];
  return Array.from({ length: Math.ceil(bytes.length / MAX_BYTES_PER_TICK) }, (_, index) =>
    bytes.subarray(index * MAX_BYTES_PER_TICK, (index + 1) * MAX_BYTES_PER_TICK),
  );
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
