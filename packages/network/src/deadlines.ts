import type { Clock } from '@quarry/runtime';

/**
 * Runs `work` with a signal that aborts with the caller's signal, or with `late()` after `ms`. Rejects with the reason.
 */
export async function withDeadline<T>(
  clock: Clock,
  { ms, late, signal }: { readonly ms: number; readonly late: () => Error; readonly signal?: AbortSignal | undefined },
  work: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  signal?.throwIfAborted();
  const ending = new AbortController();
  const onAbort = (): void => ending.abort(signal?.reason);
  signal?.addEventListener('abort', onAbort, { once: true });
  const cancelTimer = clock.after(ms, () => ending.abort(late()));
  try {
    return await work(ending.signal);
  } catch (error) {
    // libp2p's error for an aborted signal does not contain the reason.
    throw ending.signal.aborted ? ending.signal.reason : error;
  } finally {
    cancelTimer();
    signal?.removeEventListener('abort', onAbort);
  }
}

/**
 * Resolves to the result of `work`, or to undefined after `ms`. The work continues then. The process stays alive
 * meanwhile, also if `work` has no open handle.
 */
export function waitAtMost<T>(clock: Clock, ms: number, work: Promise<T>): Promise<T | undefined> {
  const late = Promise.withResolvers<undefined>();
  const cancel = clock.after(ms, () => late.resolve(undefined), { keepsAlive: true });
  return Promise.race([work, late.promise]).finally(cancel);
}
