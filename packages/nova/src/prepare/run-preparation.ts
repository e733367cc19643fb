import type { Preparation } from '@quarry/gateway';
import { within, type Abortable, type Clock } from '@quarry/runtime';
import { NOVA_TIMEOUT_MS } from '../nova-api.ts';
import type { PreparerDeps } from './preparer-deps.ts';

export type RunOptions = Parameters<Preparation['run']>[0];

/** Runs a query with a timeout. Use it only for work whose duration does not depend on the image size. */
export type TimedStep = <T>(work: (options: Abortable) => Promise<T>) => Promise<T>;

export interface TimedSteps {
  /** For calls to the disk writer and to the cluster. */
  readonly step: TimedStep;
  /** For work that waits for the Nova API. */
  readonly novaStep: TimedStep;
}

/** `timeoutMs` returns the current timeout for `step`, which may grow while the step runs. */
export function createTimedSteps(clock: Clock, timeoutMs: () => number, { signal }: Abortable): TimedSteps {
  return {
    step: (work) => within(clock, timeoutMs, signal, work),
    novaStep: (work) => within(clock, () => Math.max(NOVA_TIMEOUT_MS, timeoutMs()), signal, work),
  };
}

/** Minimum timeout for a `TimedStep`. */
const MIN_STEP_MS = 10_000;
/** The gateway's stall timeout, as a multiple of the step timeout. */
export const STEPS_PER_STALL = 3;
/** A cluster search that takes this long is assumed to have hit one of its internal timeouts. */
const SLOW_SEARCH_MS = 5000;

type RunDeps = Pick<PreparerDeps, 'clock' | 'cacheLoss' | 'planMs'>;

export interface PlacingOptions extends Abortable {
  /** Sends the response headers to Nova. After this call, the ordinary download is no longer possible. */
  readonly onBuilt: () => void;
  /** Whether `onBuilt` has been called. Until then, the disk writer has not moved any file into place. */
  readonly hasBegun: () => boolean;
}

interface Work {
  /** Has the disk writer replace Nova's download. Nova opens its download file after `onBuilt` is called. */
  place(options: PlacingOptions): Promise<void>;
  /** `cannotFallBack` is true if it is too late for the ordinary download, so that Nova's action fails. */
  onFailed(error: unknown, cannotFallBack: boolean): void;
}

/**
 * Runs `work` according to the contract of `Preparation.run`. There is no overall timeout: fetches and calls to the
 * disk writer detect their own stalls, and this function aborts the work if the cache stays unavailable.
 */
export async function runPreparation(
  deps: RunDeps,
  { beginResponse, signal }: RunOptions,
  work: Work,
): Promise<boolean> {
  const stalled = new AbortController();
  const stopWatching = watchCache(deps, (reason) => stalled.abort(reason));
  let hasBegun = false;
  const onBuilt = (): void => {
    hasBegun = true;
    stopWatching();
    beginResponse();
  };
  try {
    await work.place({ onBuilt, hasBegun: () => hasBegun, signal: AbortSignal.any([signal, stalled.signal]) });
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

/** Calls `onStall` if the cache stays unavailable for the stall timeout. Returns a function that stops watching. */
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

/**
 * Returns the timeout for each step of a plan. It scales with `stallMs`, so an operator who gives downloads more time
 * also gives their plans more time.
 */
export function planMsFor({ stallMs }: { readonly stallMs: number }): number {
  return Math.max(MIN_STEP_MS, stallMs / STEPS_PER_STALL);
}

/**
 * Retries a search that timed out, for as long as the planning step has time left (`planMs`), because on a busy host
 * the response may just be slow.
 */
export async function searchInTime<T>(
  { clock, planMs = MIN_STEP_MS }: { readonly clock: Clock; readonly planMs?: number },
  search: () => Promise<T | undefined>,
): Promise<T | undefined> {
  const lastMs = clock.now() + planMs - MIN_STEP_MS;
  for (;;) {
    const beganMs = clock.now();
    const found = await search();
    if (found !== undefined || clock.now() - beganMs < SLOW_SEARCH_MS || clock.now() > lastMs) return found;
  }
}
