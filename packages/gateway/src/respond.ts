import type { ServerResponse } from 'node:http';
import type { Exchange } from './exchange.ts';
import { clientGone } from './gateway-error.ts';
import type { UpstreamAnswer } from './glance/upstream.ts';
import { endToEndHeaders } from './headers.ts';

/** Status line and headers of an answer, as Glance sent them. */
export function writeHeadOf(response: ServerResponse, answer: UpstreamAnswer): void {
  const headers = endToEndHeaders(answer.rawHeaders);
  // If an error has no Content-Type, Nova fails on the missing header and does not try again.
  if (answer.status >= 400 && answer.header('content-type') === undefined) headers.push('Content-Type', 'text/plain');
  writeHead(response, answer.status, answer.statusMessage, headers);
}

/** Sends exactly these headers, and a `Connection` header as Glance would. */
export function writeHead(response: ServerResponse, status: number, message: string, headers: readonly string[]): void {
  const sent = [...headers];
  response.sendDate = false;
  // HTTP/1.1 keeps connections open by default, but Glance answers a client that asks for it. Node adds the header if
  // this connection closes.
  if (response.shouldKeepAlive && response.req.httpVersionMinor >= 1) {
    if (response.req.headers.connection?.toLowerCase() === 'keep-alive') sent.push('Connection', 'keep-alive');
    else response.removeHeader('Connection');
  }
  response.writeHead(status, message, sent);
}

/** Sends an error of the gateway itself as plain text. */
export function answerError(response: ServerResponse, status: number, message: string): void {
  const body = Buffer.from(`${message}\n`);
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

/** Sends a body as fast as the client reads, and ends the response. If it rejects, the connection must be cut. */
export async function writeBody(
  exchange: Exchange,
  bytes: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  { onSent, onDone, onWait }: BodyListener = {},
): Promise<void> {
  const { response } = exchange;
  for await (const block of bytes) {
    if (response.destroyed) throw clientGone();
    onSent?.(block.length);
    if (response.write(block, onDone && ((error) => error ?? onDone(block)))) continue;
    await waitForClient(exchange, 'drain').finally(onWait?.());
  }
  response.end();
  await waitForClient(exchange, 'finish');
}

/** @throws GatewayError GATEWAY_CLIENT_GONE; the signal's reason */
function waitForClient({ response, signal }: Exchange, event: 'drain' | 'finish'): Promise<void> {
  return new Promise((resolve, reject) => {
    const settle = (error?: unknown): void => {
      response.off(event, settle).off('close', onEnd);
      signal.removeEventListener('abort', onEnd);
      if (error) reject(error);
      else resolve();
    };
    const onEnd = (): void => settle(signal.reason ?? clientGone());
    response.on(event, settle).on('close', onEnd);
    signal.addEventListener('abort', onEnd);
    if (response.destroyed || signal.aborted) onEnd();
  });
}
