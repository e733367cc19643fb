import type { Clock } from './clock.ts';
import { CodedError, codesOf } from './coded-error.ts';
import type { Abortable } from './concurrency.ts';

type RuntimeErrorCode =
  /** Another host or a program did not answer in time. */
  'RUNTIME_STALLED';

class RuntimeError extends CodedError<RuntimeErrorCode> {}

/** Aborts the work after `ms`, with RUNTIME_STALLED. Rejects like the work does. */
export async function within<T>(
  clock: Clock,
  ms: number,
  signal: AbortSignal | undefined,
  work: (options: Abortable) => Promise<T>,
): Promise<T> {
  const late = new AbortController();
  const cancel = clock.after(ms, () =>
    late.abort(new RuntimeError('RUNTIME_STALLED', `no answer within ${ms / 1000} s`, { canRetry: true })),
  );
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
