import { ApiError } from './api-client.ts';
import type { PageClock } from './browser-clock.ts';

/** The state of a query. */
export interface Polled<T> {
  /** The last value. It stays when a request fails. */
  readonly value: T | undefined;
  /** Time of the last value. */
  readonly atMs: number | undefined;
  /** Why the last request failed. Undefined: it succeeded. */
  readonly error: ApiError | undefined;
  /** Time of the next request. Undefined while one is running, or if none will follow. */
  readonly nextAtMs: number | undefined;
}

export interface Poller {
  /** Requests the query now. */
  now(): void;
  /** Stops polling while the page is hidden. */
  setVisible(isVisible: boolean): void;
  stop(): void;
}

export interface PollOptions<T> {
  readonly everyMs: number;
  readonly read: (signal: AbortSignal) => Promise<T>;
  readonly onChange: (polled: Polled<T>) => void;
}

const MAX_PAUSE_MS = 30_000;
/** Minimum timeout of a request. Queries that are read rarely may take longer. */
const TIMEOUT_MS = 10_000;

/** Polls a query. After errors it polls less and less often. Without a valid token it stops. */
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
      controller.abort(new ApiError('gone', 'the daemon does not answer')),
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
      requesting?.abort(new ApiError('gone', 'the page looks elsewhere'));
    },
  };
}
