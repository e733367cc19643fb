import { systemClock } from '@quarry/runtime';
import type { Abortable, Clock } from '@quarry/runtime';
import { PartError } from './part-error.ts';

/**
 * Runs `work` with a signal that also aborts after `limitMs`. Errors from `work` are passed through.
 * @throws PartError with the message `failure` on timeout
 * @throws the signal's reason if aborted
 */
export async function within<T>(
  limitMs: number,
  failure: string,
  { signal }: Abortable,
  work: (options: Abortable) => Promise<T>,
): Promise<T> {
  const timeout = new AbortController();
  const cancel = systemClock.after(limitMs, () =>
    timeout.abort(new PartError(`${failure} within ${limitMs / 1000} s`)),
  );
  try {
    return await work({ signal: AbortSignal.any([signal, timeout.signal]) });
  } catch (error) {
    throw timeout.signal.aborted && !signal.aborted ? timeout.signal.reason : error;
  } finally {
    cancel();
  }
}

/**
 * Calls `findProblem` every `everyMs` until it returns undefined.
 * @throws PartError with the last problem after `limitMs`
 * @throws the signal's reason if aborted
 */
export async function pollUntilSolved(
  { clock, signal }: Abortable & { readonly clock: Clock },
  { everyMs, limitMs }: { readonly everyMs: number; readonly limitMs: number },
  findProblem: () => Promise<string | undefined>,
): Promise<void> {
  const untilMs = clock.now() + limitMs;
  for (let problem = await findProblem(); problem !== undefined; problem = await findProblem()) {
    if (clock.now() > untilMs) throw new PartError(problem);
    await clock.sleep(everyMs, { signal });
  }
}
