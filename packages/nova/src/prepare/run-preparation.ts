import type { Preparation } from '@quarry/gateway';
import { within, type Abortable, type Clock } from '@quarry/runtime';
import { NOVA_ANSWER_MS } from '../nova-api.ts';
import type { PreparerDeps } from './preparer-deps.ts';

export type RunOptions = Parameters<Preparation['run']>[0];

/** Runs a question within its timeout. The size of the image must not matter for it. */
export type TimedStep = <T>(work: (options: Abortable) => Promise<T>) => Promise<T>;

export interface TimedSteps {
  /** For the writer and the cluster. */
  readonly step: TimedStep;
  /** For work that waits for the Nova API. */
  readonly novaStep: TimedStep;
}

/** `timeoutMs` is the timeout of `step`, which may grow. */
export function createTimedSteps(clock: Clock, timeoutMs: () => number, { signal }: Abortable): TimedSteps {
  return {
    step: (work) => within(clock, timeoutMs, signal, work),
    novaStep: (work) => within(clock, () => Math.max(NOVA_ANSWER_MS, timeoutMs()), signal, work),
  };
}

/** Minimum timeout for a `TimedStep`. */
const MIN_STEP_MS = 10_000;
/** The gateway's stall time is this many timeouts of a step. */
export const STEPS_PER_STALL = 3;
/** A search in the cluster that takes this long has run into one of its timeouts. */
const LATE_SEARCH_MS = 5000;

type RunDeps = Pick<PreparerDeps, 'clock' | 'cacheLoss' | 'planMs'>;

interface Work {
  /** Has the writer replace Nova's download. Nova opens its file after `onBuilt`. */
  place(options: Abortable & { readonly onBuilt: () => void }): Promise<void>;
  /** `cannotFallBack`: the ordinary download cannot follow, so Nova's action fails. */
  onFailed(error: unknown, cannotFallBack: boolean): void;
}

/**
 * Does the work, and keeps the laws of `Preparation.run`. The work may take any time: fetches and calls to the writer end
 * their own stalls, and this function ends those of the cache.
 */
export async function runPreparation(deps: RunDeps, { beginAnswer, signal }: RunOptions, work: Work): Promise<boolean> {
  const stalled = new AbortController();
  const stopWatching = watchCache(deps, (reason) => stalled.abort(reason));
  let hasBegun = false;
  const onBuilt = (): void => {
    hasBegun = true;
    stopWatching();
    beginAnswer();
  };
  try {
    await work.place({ onBuilt, signal: AbortSignal.any([signal, stalled.signal]) });
    return true;
  } catch (error) {
    const cannotFallBack = hasBegun || signal.aborted;
    work.onFailed(error, cannotFallBack);
    if (cannotFallBack) throw error;
    return false;
  } finally {
    stopWatching();
  }
}

/** Calls `onStall` if the cache cannot be used for the stall time. Returns the function that stops the watch. */
function watchCache({ clock, cacheLoss, planMs }: RunDeps, onStall: (reason: unknown) => void): () => void {
  let lostChecks = 0;
  const check = (): void => {
    const loss = cacheLoss?.();
    lostChecks = loss?.aborted ? lostChecks + 1 : 0;
    if (lostChecks > STEPS_PER_STALL) onStall(loss?.reason);
    else cancel = clock.after(planMs, check);
  };
  let cancel = clock.after(planMs, check);
  return () => cancel();
}

/** The timeout for each step of a plan. An operator who allows downloads more time also allows it to their plans. */
export function planMsFor({ stallMs }: { readonly stallMs: number }): number {
  return Math.max(MIN_STEP_MS, stallMs / STEPS_PER_STALL);
}

/** Repeats a search that has timed out while the plan has time: on a busy host, the answer may only be late. */
export async function searchInTime<T>(
  { clock, planMs = MIN_STEP_MS }: { readonly clock: Clock; readonly planMs?: number },
  search: () => Promise<T | undefined>,
): Promise<T | undefined> {
  const lastMs = clock.now() + planMs - MIN_STEP_MS;
  for (;;) {
    const beganMs = clock.now();
    const found = await search();
    if (found !== undefined || clock.now() - beganMs < LATE_SEARCH_MS || clock.now() > lastMs) return found;
  }
}
