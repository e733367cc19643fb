import { systemClock } from '@quarry/runtime';
import type { Abortable, Clock } from '@quarry/runtime';
import { LoadTestError } from '../load-test-error.ts';

/**
 * Runs `work` with a signal that also aborts after `limitMs`. Errors from `work` are passed through.
 * @throws LoadTestError STORM_PART_FAILED with the message `failure` on timeout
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
    timeout.abort(new LoadTestError('STORM_PART_FAILED', `${failure} within ${limitMs / 1000} s`)),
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
 * @throws LoadTestError STORM_PART_FAILED with the last problem after `limitMs`
 * @throws the signal's reason if aborted
 */
export async function pollUntilSolved(
  { clock, signal }: Abortable & { readonly clock: Clock },
  { everyMs, limitMs }: { readonly everyMs: number; readonly limitMs: number },
  findProblem: () => Promise<string | undefined>,
): Promise<void> {
  const untilMs = clock.now() + limitMs;
  for (let problem = await findProblem(); problem !== undefined; problem = await findProblem()) {
    if (clock.now() > untilMs) throw new LoadTestError('STORM_PART_FAILED', problem);
    await clock.sleep(everyMs, { signal });
  }
}
