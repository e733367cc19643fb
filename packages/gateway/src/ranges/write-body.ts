import type { ServerResponse } from 'node:http';
import { printable } from '@quarry/runtime';
import { clientDisconnected } from '../gateway-error.ts';

/** A response, and the signal that aborts when its client leaves or its server closes. */
export interface Reply {
  readonly response: ServerResponse;
  readonly signal: AbortSignal;
}

/** Sends an error as plain text. */
export function answerError(response: ServerResponse, status: number, message: string): void {
  const body = Buffer.from(`${printable(message)}\n`); // Nova logs it
  response.writeHead(status, { 'Content-Type': 'text/plain; charset=UTF-8', 'Content-Length': body.length });
  response.end(body);
}

/** Follows a body on its way to the client. */
export interface BodyListener {
  /** A block is about to be written. */
  readonly onSent?: (bytes: number) => void;
  /** The system has copied a block, so its buffer may change. */
  readonly onDone?: ((block: Uint8Array) => void) | undefined;
  /** The client does not keep up. Returns a function that is called at the end of the wait. */
  readonly onWait?: () => () => void;
}

/** Sends a body as fast as the client reads, and ends the response. If it rejects, the connection must be aborted. */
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

/** @throws GatewayError GATEWAY_CLIENT_GONE; the signal's reason */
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
