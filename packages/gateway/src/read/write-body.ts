import type { Exchange } from '../exchange.ts';
import { GatewayError } from '../gateway-error.ts';

/**
 * Sends a body as fast as the client reads, and ends the response. `onSent` is called for each block as it is written,
 * `onDone` when the system has copied it and the buffer may change.
 */
export async function writeBody(
  exchange: Exchange,
  bytes: AsyncIterable<Uint8Array>,
  onSent: (bytes: number) => void,
  onDone?: (block: Uint8Array) => void,
  /** Called when the client takes no more, and what comes back when it does again. */
  onWait?: () => () => void,
): Promise<void> {
  const { response } = exchange;
  for await (const block of bytes) {
    if (response.destroyed) throw clientGone();
    onSent(block.length);
    const whenOut = onDone && ((error?: Error | null) => error ?? onDone(block));
    if (response.write(block, whenOut)) continue;
    const over = onWait?.();
    try {
      await waitForClient(exchange, 'drain');
    } finally {
      over?.();
    }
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

function clientGone(): GatewayError {
  return new GatewayError('GATEWAY_CLIENT_GONE', 'the client closed the connection');
}
