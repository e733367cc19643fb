import type { Preparation } from '@quarry/gateway';
import { within } from '@quarry/runtime';
import type { Abortable, Clock } from '@quarry/runtime';
import { PREPARE_MS } from '../placer/placer.ts';

export type RunOptions = Parameters<Preparation['run']>[0];

/** Default timeout for each step before Nova gets the metadata. */
const PLAN_MS = 10_000;
/** A search in the cluster that takes this long has run into one of its timeouts. */
const LATE_SEARCH_MS = 5000;

interface Work {
  /** Has the placer replace Nova's download. Nova opens its file after `onBuilt`. */
  place(options: Abortable & { readonly onBuilt: () => void }): Promise<void>;
  /** `isCut`: the ordinary download cannot follow, so Nova's action fails. */
  onFailed(error: unknown, isCut: boolean): void;
}

/** Does the work within the time limit, and keeps the laws of `Preparation.run`. */
export async function runPreparation(clock: Clock, { beginAnswer, signal }: RunOptions, work: Work): Promise<boolean> {
  let hasBegun = false;
  const onBuilt = (): void => {
    hasBegun = true;
    beginAnswer();
  };
  try {
    await within(clock, PREPARE_MS, signal, (abortOptions) => work.place({ ...abortOptions, onBuilt }));
    return true;
  } catch (error) {
    const isCut = hasBegun || signal.aborted;
    work.onFailed(error, isCut);
    if (isCut) throw error;
    return false;
  }
}

/** The timeout for each step of a plan. An operator who allows downloads more time also allows it to their plans. */
export function planMsFor({ stallMs }: { readonly stallMs: number }): number {
  return Math.max(PLAN_MS, stallMs / 3);
}

/** Repeats a search that has timed out while the plan has time: on a busy host, the answer may only be late. */
export async function searchInTime<T>(
  { clock, planMs = PLAN_MS }: { readonly clock: Clock; readonly planMs?: number },
  search: () => Promise<T | undefined>,
): Promise<T | undefined> {
  const lastMs = clock.now() + planMs - PLAN_MS;
  for (;;) {
    const beganMs = clock.now();
    const found = await search();
    if (found !== undefined || clock.now() - beganMs < LATE_SEARCH_MS || clock.now() > lastMs) return found;
  }
}
