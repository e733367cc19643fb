import type { Readable } from 'node:stream';
import { createStallWatch, errorCode, isCodedError, type Abortable, type Clock } from '@quarry/runtime';
import { OriginError, stalledError } from './options.ts';

export interface BodyOptions extends Abortable {
  readonly clock: Clock;
  /** A description of the requested object, for error messages. */
  readonly what: string;
  /** Timeouts for the first block and for each later one. Time spent in the consumer does not count. */
  readonly firstBlockMs: number;
  readonly stallMs: number;
}

/**
 * Yields the body of a response, and then closes it.
 * @throws OriginError ORIGIN_STALLED, ORIGIN_TRUNCATED, ORIGIN_BAD_RESPONSE; the signal's reason
 */
export async function* readBody(body: Readable, options: BodyOptions): AsyncGenerator<Uint8Array, void, undefined> {
  const { clock, what, firstBlockMs, stallMs, signal } = options;
  const watchFor = (ms: number) => createStallWatch(clock, ms, () => body.destroy(stalledError(what, ms)));
  const stop = (): void => void body.destroy();
  let watch = watchFor(firstBlockMs);
  let receivedBytes = 0;
  signal.addEventListener('abort', stop, { once: true });
  try {
    signal.throwIfAborted();
    watch.touch();
    for await (const block of body as AsyncIterable<Uint8Array>) {
      if (receivedBytes === 0) {
        watch.stop();
        watch = watchFor(stallMs);
      }
      receivedBytes += block.length;
      watch.pause();
      yield block;
      watch.touch();
    }
  } catch (cause) {
    signal.throwIfAborted();
    if (isCodedError(cause)) throw cause;
    const details = { receivedBytes, code: errorCode(cause) };
    if (isNotHttp(cause))
      throw new OriginError('ORIGIN_BAD_RESPONSE', `${what}: the response body is not valid HTTP`, { details, cause });
    const message = `${what}: the response ended prematurely after ${receivedBytes} bytes (${details.code ?? 'closed'})`;
    throw new OriginError('ORIGIN_TRUNCATED', message, { details, canRetry: true });
  } finally {
    signal.removeEventListener('abort', stop);
    watch.stop();
    stop();
  }
}

/** Whether undici has failed to parse a response. */
export function isNotHttp(error: unknown): boolean {
  return error instanceof Error && /^(HTTPParser|HeadersOverflow)Error$/.test(error.name);
}
