import type { Clock } from '@quarry/runtime';
import { OriginError, stalledError } from './options.ts';

/**
 * The context of one origin call. The call is aborted when the caller's signal aborts, when the origin is closed, or
 * after a period without progress.
 */
export interface Call {
  readonly signal: AbortSignal;
  readonly clock: Clock;
  readonly idleTimeoutMs: number;
  /**
   * Waits for `work`, but rejects early with the signal's abort reason, or with ORIGIN_STALLED after the idle timeout.
   * This does not cancel `work`. Set `isQueued` for a request that might have to wait for a server worker.
   */
  wait<T>(work: Promise<T>, what: string, options?: { readonly isQueued: boolean }): Promise<T>;
}

/** Tracks all calls to an origin, so that closing the origin fails them with ORIGIN_CLOSED. */
export interface CallScope {
  run<T>(signal: AbortSignal | undefined, work: (call: Call) => Promise<T>): Promise<T>;
  /** Runs `work` as a single-use stream. If the consumer stops early, it does not have to wait for a pending read. */
  stream<T>(
    signal: AbortSignal | undefined,
    work: (call: Call) => AsyncGenerator<T, void, undefined>,
  ): AsyncIterableIterator<T>;
  close(): void;
}

/**
 * A queued request can wait this many idle timeouts for its response. An overloaded Glance can take a minute to assign
 * it a worker, and a retry would go to the back of the queue.
 */
export const QUEUED_TIMEOUTS = 3;

export function createCallScope(clock: Clock, idleTimeoutMs: number, kind: string): CallScope {
  const closing = new AbortController();
  const callUnder = (signal: AbortSignal): Call => ({
    signal,
    clock,
    idleTimeoutMs,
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
          reject(stalledError(what, timeoutMs));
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
