import type { ClientRequest } from 'node:http';
import { Readable } from 'node:stream';

/** Callbacks that report backpressure from the server while a request body is being sent. */
export interface BodyProgress {
  /** Called when the server stops accepting data. */
  waiting(): void;
  /** Called when the server accepts data again. */
  moving(): void;
  /** Called once the kernel has accepted a buffer, which can then be reused. */
  readonly done?: ((bytes: Uint8Array) => void) | undefined;
}

/**
 * Sends a body and ends the request. Resolves when the entire body has been sent or the server has stopped reading. If
 * the server stops early, the rest of the client's body is read and discarded, as Glance would do, because the client
 * reads the response only after it has finished sending. Rejects if reading the body fails.
 */
export async function sendBody(
  body: AsyncIterable<Uint8Array> | Readable,
  request: ClientRequest,
  progress: BodyProgress,
): Promise<void> {
  // Do not destroy the client's request stream, because the response still needs its connection.
  const bytes = body instanceof Readable ? body.iterator({ destroyOnReturn: false }) : body;
  for await (const chunk of bytes as AsyncIterable<Uint8Array>) {
    if (isDisconnected(request)) break;
    const whenOut = progress.done && ((error?: Error | null) => error ?? progress.done?.(chunk));
    if (request.write(chunk, whenOut)) continue;
    progress.waiting();
    await drained(request);
    progress.moving();
  }
  if (isDisconnected(request)) {
    if (body instanceof Readable) body.resume();
    return;
  }
  request.end();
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
