import type { Clock } from '@quarry/runtime';

/**
 * Runs `work` with a signal that is aborted when the caller's signal is, or with `timeoutError()` after `ms`. In either
 * case, rejects with the abort reason.
 */
export async function withDeadline<T>(
  clock: Clock,
  {
    ms,
    timeoutError,
    signal,
  }: { readonly ms: number; readonly timeoutError: () => Error; readonly signal?: AbortSignal | undefined },
  work: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  signal?.throwIfAborted();
  const ending = new AbortController();
  const onAbort = (): void => ending.abort(signal?.reason);
  signal?.addEventListener('abort', onAbort, { once: true });
  const cancelTimer = clock.after(ms, () => ending.abort(timeoutError()));
  try {
    return await work(ending.signal);
  } catch (error) {
    // libp2p's abort error does not include the signal's reason.
    throw ending.signal.aborted ? ending.signal.reason : error;
  } finally {
    cancelTimer();
    signal?.removeEventListener('abort', onAbort);
  }
}

/**
 * Resolves to the result of `work`, or to undefined after `ms`, without canceling the work. Keeps the process alive
 * while waiting, even if `work` has no open handles.
 */
export function waitAtMost<T>(clock: Clock, ms: number, work: Promise<T>): Promise<T | undefined> {
  const timeout = Promise.withResolvers<undefined>();
  const cancel = clock.after(ms, () => timeout.resolve(undefined), { keepsAlive: true });
  return Promise.race([work, timeout.promise]).finally(cancel);
}
