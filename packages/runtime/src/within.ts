import type { Clock } from './clock.ts';
import { CodedError, codesOf } from './coded-error.ts';
import type { Abortable } from './concurrency.ts';

type RuntimeErrorCode =
  /** Another host or a program did not answer in time. */
  'RUNTIME_STALLED';

class RuntimeError extends CodedError<RuntimeErrorCode> {}

/**
 * Aborts the work after `ms`, with RUNTIME_STALLED. Rejects like the work does. A function returns a timeout that may
 * grow while the work runs.
 */
export async function within<T>(
  clock: Clock,
  ms: number | (() => number),
  signal: AbortSignal | undefined,
  work: (options: Abortable) => Promise<T>,
): Promise<T> {
  const late = new AbortController();
  const timeoutMs = (): number => (typeof ms === 'number' ? ms : ms());
  let allowedMs = timeoutMs();
  const onTimeout = (): void => {
    const moreMs = timeoutMs() - allowedMs;
    if (moreMs > 0) {
      allowedMs += moreMs;
      cancel = clock.after(moreMs, onTimeout);
      return;
    }
    late.abort(new RuntimeError('RUNTIME_STALLED', `no answer within ${allowedMs / 1000} s`, { canRetry: true }));
  };
  let cancel = clock.after(allowedMs, onTimeout);
  try {
    return await work({ signal: signal ? AbortSignal.any([signal, late.signal]) : late.signal });
  } finally {
    cancel();
  }
}

/** Whether `within` aborted the work. */
export function isTimeout(error: unknown): boolean {
  return codesOf(error).includes('RUNTIME_STALLED');
}
