import { ApiError } from './api-client.ts';
import type { PageClock } from './browser-clock.ts';

/** The state of a polled query. */
export interface Polled<T> {
  /** The most recent value, which is retained when a request fails. */
  readonly value: T | undefined;
  /** When the most recent value was received. */
  readonly atMs: number | undefined;
  /** Why the last request failed, or undefined if it succeeded. */
  readonly error: ApiError | undefined;
  /** When the next request is due. Undefined while a request is in flight, or if polling has stopped. */
  readonly nextAtMs: number | undefined;
}

export interface Poller {
  /** Polls immediately. */
  now(): void;
  /** Suspends polling while the page is hidden. */
  setVisible(isVisible: boolean): void;
  stop(): void;
}

export interface PollOptions<T> {
  readonly everyMs: number;
  readonly read: (signal: AbortSignal) => Promise<T>;
  readonly onChange: (polled: Polled<T>) => void;
}

const MAX_PAUSE_MS = 30_000;
/** Minimum request timeout. A query with a longer polling interval uses that interval as its timeout. */
const TIMEOUT_MS = 10_000;

/** Polls a query, backing off exponentially after errors. Stops if the token is invalid. */
export function createPoller<T>(clock: PageClock, options: PollOptions<T>): Poller {
  let isVisible = true;
  let isStopped = false;
  let failures = 0;
  let polled: Polled<T> = { value: undefined, atMs: undefined, error: undefined, nextAtMs: undefined };
  let cancel = (): void => {};
  let requesting: AbortController | undefined;

  const change = (next: Partial<Polled<T>>): void => {
    polled = { ...polled, ...next };
    options.onChange(polled);
  };
  const request = async (): Promise<void> => {
    cancel();
    if (isStopped || !isVisible || requesting) return;
    const controller = new AbortController();
    requesting = controller;
    const giveUp = clock.after(Math.max(TIMEOUT_MS, options.everyMs), () =>
      controller.abort(new ApiError('gone', 'the daemon is not responding')),
    );
    try {
      const value = await options.read(controller.signal);
      failures = 0;
      later(options.everyMs, { value, atMs: clock.wallMs(), error: undefined });
    } catch (cause) {
      const reason: unknown = controller.signal.aborted ? controller.signal.reason : cause;
      const error = reason instanceof ApiError ? reason : new ApiError('gone', String(reason));
      failures += 1;
      const pauseMs = Math.min(MAX_PAUSE_MS, 1000 * 2 ** (failures - 1));
      if (error.kind === 'unauthorized') finish({ error, nextAtMs: undefined });
      else later(error.kind === 'missing' ? MAX_PAUSE_MS : pauseMs, { error });
    } finally {
      giveUp();
    }
  };
  const finish = (next: Partial<Polled<T>>): void => {
    requesting = undefined;
    if (!isStopped) change(next);
  };
  const later = (ms: number, next: Partial<Polled<T>>): void => {
    finish({ ...next, nextAtMs: clock.wallMs() + ms });
    cancel = clock.after(ms, () => void request());
  };
  void request();
  return {
    now() {
      failures = 0;
      void request();
    },
    setVisible(next) {
      const wasVisible = isVisible;
      isVisible = next;
      if (!next) cancel();
      else if (!wasVisible) void request();
    },
    stop() {
      isStopped = true;
      cancel();
      requesting?.abort(new ApiError('gone', 'polling was stopped'));
    },
  };
}
