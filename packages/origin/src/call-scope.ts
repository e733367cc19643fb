import type { Clock } from '@quarry/runtime';
import { OriginError } from './options.ts';

/**
 * Context of one call. It ends with the signal of the caller, when the origin is closed, or after a time without
 * progress.
 */
export interface Call {
  readonly signal: AbortSignal;
  /**
   * Settles like `work`. Rejects with the signal's reason, or with ORIGIN_STALLED after the idle timeout. It does not
   * stop `work`. `isQueued`: the work is a request that may wait for a worker of the server.
   */
  wait<T>(work: Promise<T>, what: string, options?: { readonly isQueued: boolean }): Promise<T>;
}

/** All calls of an origin. They end with ORIGIN_CLOSED when it is closed. */
export interface CallScope {
  run<T>(signal: AbortSignal | undefined, work: (call: Call) => Promise<T>): Promise<T>;
  /** A stream that can be read once. If the reader leaves, it does not wait for an open read. */
  stream<T>(
    signal: AbortSignal | undefined,
    work: (call: Call) => AsyncGenerator<T, void, undefined>,
  ): AsyncIterableIterator<T>;
  close(): void;
}

/**
 * A request may wait this many idle timeouts for its answer. It can wait a minute for a worker of a busy Glance, and a
 * new request would begin at the end of that queue.
 */
export const QUEUED_TIMEOUTS = 3;

export function createCallScope(clock: Clock, idleTimeoutMs: number, kind: string): CallScope {
  const closing = new AbortController();
  const callUnder = (signal: AbortSignal): Call => ({
    signal,
    wait: (work, what, options) =>
      new Promise((resolve, reject) => {
        const timeoutMs = idleTimeoutMs * (options?.isQueued ? QUEUED_TIMEOUTS : 1);
        const settle = (): void => {
          cancelTimer();
          signal.removeEventListener('abort', onAbort);
        };
        const onAbort = (): void => {
          settle();
          reject(signal.reason);
        };
        const cancelTimer = clock.after(timeoutMs, () => {
          settle();
          const message = `${what}: no data for ${timeoutMs / 1000} s. Check the load of the origin and its storage`;
          reject(new OriginError('ORIGIN_STALLED', message, { details: { idleTimeoutMs }, canRetry: true }));
        });
        if (signal.aborted) onAbort();
        else signal.addEventListener('abort', onAbort, { once: true });
        work.then(
          (value) => {
            settle();
            resolve(value);
          },
          (error: unknown) => {
            settle();
            reject(error);
          },
        );
      }),
  });
  const anyOf = (...signals: readonly (AbortSignal | undefined)[]): AbortSignal =>
    AbortSignal.any([closing.signal, ...signals.filter((signal) => signal !== undefined)]);
  return {
    async run(signal, work) {
      const call = callUnder(anyOf(signal));
      call.signal.throwIfAborted();
      return await work(call);
    },
    stream(signal, work) {
      const leaving = new AbortController();
      const call = callUnder(anyOf(signal, leaving.signal));
      const generator = (async function* start() {
        call.signal.throwIfAborted();
        yield* work(call);
      })();
      return {
        next: () => generator.next(),
        return() {
          leaving.abort(new Error('the reader stopped'));
          return generator.return();
        },
        [Symbol.asyncIterator]() {
          return this;
        },
      };
    },
    close() {
      closing.abort(new OriginError('ORIGIN_CLOSED', `the origin (${kind}) is closed`, { details: { kind } }));
    },
  };
}
