import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Clock } from '@quarry/runtime';
import { createStallWatch } from '@quarry/runtime';
import { hasBody } from '../exchange.ts';
import { GatewayError } from '../gateway-error.ts';

/** The body of a client's upload. It is read only on demand, by one reader at a time. */
export interface ClientBody {
  /** Whether the request has no body. */
  readonly isEmpty: boolean;
  readonly readBytes: number;
  /** Whether the client might have started sending the body. See `uploadResponseStatus`. */
  readonly hasBegun: boolean;
  /** Whether the entire body has been read. */
  readonly isWhole: boolean;
  /**
   * Yields the remaining bytes. The first call to `next` sends `100 Continue` if the client is waiting for it.
   * @throws GatewayError GATEWAY_CLIENT_GONE; GATEWAY_STALLED after `idleMs` without data; the reason passed to `stop`
   */
  read(): AsyncGenerator<Uint8Array, void, undefined>;
  /** Pushes back blocks that were just read, so that the next `read` starts with them. */
  unread(blocks: readonly Uint8Array[]): void;
  /** Aborts a pending `read`. The rest of the body can still be drained or consumed by another reader. */
  stop(reason: unknown): void;
  /**
   * Reads and discards the rest of the body, because many clients read the response only after they have finished
   * sending. Resolves to true if the connection can be reused, or false if the client disconnected or was idle for
   * `idleMs`. Does not send `100 Continue`.
   */
  drain(): Promise<boolean>;
  /** Removes the listener from the connection, which can be reused for other requests. */
  close(): void;
}

const MAX_QUEUED_BYTES = 2 ** 20;

export function createClientBody(
  request: IncomingMessage,
  response: ServerResponse,
  { clock }: { readonly clock: Clock },
  { idleMs }: { readonly idleMs: number },
): ClientBody {
  const isEmpty = !hasBody(request);
  const waitsToSend = !isEmpty && request.headers.expect?.toLowerCase() === '100-continue';
  let isContinued = false;
  let readBytes = 0;
  let hasEnded = false;
  let generation = 0; // identifies the current reader; all earlier readers have been stopped
  let stopReason: unknown;
  let wake: (() => void) | undefined;
  const queue: Uint8Array[] = [];
  let queuedBytes = 0;
  let isListening = false;
  let isIdle = false;
  const watch = createStallWatch(clock, idleMs, () => {
    isIdle = true;
    wake?.();
  });
  const onEvent = (): void => wake?.();
  request.once('end', () => {
    hasEnded = true;
    onEvent();
  });
  for (const event of ['close', 'error']) request.on(event, onEvent);
  // Listen on the socket, because once the response has been sent, the request emits no event when the connection
  // closes.
  const { socket } = request;
  socket.on('close', onEvent);

  /** Returns the next block of data, or undefined at the end of the body. */
  const pull = async (mine: number): Promise<Uint8Array | undefined> => {
    for (;;) {
      if (mine !== generation) throw stopReason;
      const bytes = queue.shift();
      if (bytes !== undefined) {
        readBytes += bytes.length;
        queuedBytes -= bytes.length;
        if (queuedBytes < MAX_QUEUED_BYTES) request.resume();
        return bytes;
      }
      if (hasEnded) return undefined;
      if (request.destroyed || socket.destroyed)
        throw new GatewayError('GATEWAY_CLIENT_GONE', 'the client closed the connection during its upload');
      if (isIdle) {
        throw new GatewayError('GATEWAY_STALLED', `the client sent no upload data for ${idleMs / 1000} s`);
      }
      watch.expect();
      await new Promise<void>((resolve) => {
        wake = resolve;
      });
      watch.pause();
    }
  };
  /**
   * Consumes the request through `data` events, because the stream's `read` would copy all pending data into one
   * buffer.
   */
  const listen = (): void => {
    if (isListening) return;
    isListening = true;
    request.on('data', (bytes: Buffer) => {
      queue.push(bytes);
      queuedBytes += bytes.length;
      if (queuedBytes >= MAX_QUEUED_BYTES) request.pause();
      wake?.();
    });
  };

  return {
    isEmpty,
    get readBytes() {
      return readBytes;
    },
    get hasBegun() {
      // Some clients wait only one second for `100 Continue` and then send the body anyway.
      return !isEmpty && (!waitsToSend || isContinued || readBytes > 0 || request.readableLength > 0);
    },
    get isWhole() {
      return hasEnded;
    },
    async *read() {
      const mine = ++generation;
      listen();
      if (waitsToSend && !isContinued) {
        isContinued = true;
        response.writeContinue();
      }
      for (let bytes = await pull(mine); bytes !== undefined; bytes = await pull(mine)) yield bytes;
    },
    unread(blocks) {
      const bytes = blocks.reduce((sum, block) => sum + block.length, 0);
      queue.unshift(...blocks);
      queuedBytes += bytes;
      readBytes -= bytes;
    },
    stop(reason) {
      generation += 1;
      stopReason = reason;
      wake?.();
    },
    async drain() {
      const mine = ++generation;
      stopReason = new GatewayError('GATEWAY_CLOSED', 'another reader has taken over the request body');
      if (waitsToSend && !isContinued) return true; // 100 Continue was never sent; Node closes the connection
      listen();
      try {
        while ((await pull(mine)) !== undefined);
        return true;
      } catch {
        return false; // the client disconnected, or another reader took over
      }
    },
    close() {
      socket.off('close', onEvent);
      watch.stop();
    },
  };
}

/**
 * Returns the next `bytes` bytes without consuming them, or fewer if the body ends first. Rejects with the same errors
 * as `read`.
 */
export async function peekBody(
  body: ClientBody,
  bytes: number,
  { signal }: { readonly signal: AbortSignal },
): Promise<Uint8Array> {
  signal.throwIfAborted();
  const onAbort = (): void => body.stop(signal.reason);
  signal.addEventListener('abort', onAbort);
  const blocks: Uint8Array[] = [];
  let peekedBytes = 0;
  try {
    for await (const block of body.read()) {
      blocks.push(block);
      peekedBytes += block.length;
      if (peekedBytes >= bytes) break;
    }
    return Buffer.concat(blocks, Math.min(bytes, peekedBytes));
  } finally {
    signal.removeEventListener('abort', onAbort);
    body.unread(blocks);
  }
}
