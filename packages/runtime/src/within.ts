import type { Clock } from './clock.ts';
import { CodedError, codesOf } from './coded-error.ts';
import type { Abortable } from './concurrency.ts';

type RuntimeErrorCode =
  /** Another host or program did not respond in time. */
  'RUNTIME_STALLED';

class RuntimeError extends CodedError<RuntimeErrorCode> {}

/**
 * Runs `work` with a signal that is aborted with RUNTIME_STALLED after `ms`, and propagates its result or error. If
 * `ms` is a function, the timeout can grow while the work is running.
 */
export async function within<T>(
  clock: Clock,
  ms: number | (() => number),
  signal: AbortSignal | undefined,
  work: (options: Abortable) => Promise<T>,
): Promise<T> {
  const timeout = new AbortController();
  const timeoutMs = (): number => (typeof ms === 'number' ? ms : ms());
  let allowedMs = timeoutMs();
  const onTimeout = (): void => {
    const moreMs = timeoutMs() - allowedMs;
    if (moreMs > 0) {
      allowedMs += moreMs;
      cancel = clock.after(moreMs, onTimeout);
      return;
    }
    timeout.abort(new RuntimeError('RUNTIME_STALLED', `no response within ${allowedMs / 1000} s`, { canRetry: true }));
  };
  let cancel = clock.after(allowedMs, onTimeout);
  try {
    return await work({ signal: signal ? AbortSignal.any([signal, timeout.signal]) : timeout.signal });
  } finally {
    cancel();
  }
}

/** Returns whether the error was caused by a `within` timeout. */
export function isTimeout(error: unknown): boolean {
  return codesOf(error).includes('RUNTIME_STALLED');
}
