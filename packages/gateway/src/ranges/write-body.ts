import type { ServerResponse } from 'node:http';
import { printable } from '@quarry/runtime';
import { clientDisconnected } from '../gateway-error.ts';

/** A response, and a signal that aborts when the client disconnects or the server shuts down. */
export interface Reply {
  readonly response: ServerResponse;
  readonly signal: AbortSignal;
}

/** Sends a plain-text error response. */
export function sendError(response: ServerResponse, status: number, message: string): void {
  const body = Buffer.from(`${printable(message)}\n`); // Nova writes this body to its log
  response.writeHead(status, { 'Content-Type': 'text/plain; charset=UTF-8', 'Content-Length': body.length });
  response.end(body);
}

/** Callbacks that track a body as it is written to the client. */
export interface BodyListener {
  /** Called before each block is written. */
  readonly onSent?: (bytes: number) => void;
  /** Called once the kernel has copied a block, after which its buffer can be reused. */
  readonly onDone?: ((block: Uint8Array) => void) | undefined;
  /** Called when the client applies backpressure. Returns a function to call when the wait ends. */
  readonly onWait?: () => () => void;
}

/**
 * Writes a body, honoring backpressure from the client, and ends the response. If this function rejects, the caller
 * must abort the connection.
 */
export async function writeBody(
  reply: Reply,
  bytes: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  { onSent, onDone, onWait }: BodyListener = {},
): Promise<void> {
  const { response } = reply;
  for await (const block of bytes) {
    if (response.destroyed) throw clientDisconnected();
    onSent?.(block.length);
    if (response.write(block, onDone && ((error) => error ?? onDone(block)))) continue;
    await waitForClient(reply, 'drain').finally(onWait?.());
  }
  response.end();
  await waitForClient(reply, 'finish');
}

/** @throws GatewayError GATEWAY_CLIENT_GONE; the signal's abort reason */
function waitForClient({ response, signal }: Reply, event: 'drain' | 'finish'): Promise<void> {
  return new Promise((resolve, reject) => {
    const settle = (error?: unknown): void => {
      response.off(event, settle).off('close', onEnd);
      signal.removeEventListener('abort', onEnd);
      if (error) reject(error);
      else resolve();
    };
    const onEnd = (): void => settle(signal.reason ?? clientDisconnected());
    response.on(event, settle).on('close', onEnd);
    signal.addEventListener('abort', onEnd);
    if (response.destroyed || signal.aborted) onEnd();
  });
}
