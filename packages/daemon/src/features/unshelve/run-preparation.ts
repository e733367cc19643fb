import type { BytesBySource } from '@quarry/content';
import type { Preparation } from '@quarry/gateway';
import { errorCode, within } from '@quarry/runtime';
import type { Abortable, Clock } from '@quarry/runtime';

export type RunOptions = Parameters<Preparation['run']>[0];

/** Default timeout for each step before Nova gets the metadata. */
export const PLAN_MS = 10_000;
/** A search in the cluster that takes this long has run into one of its timeouts. */
const LATE_SEARCH_MS = 5000;
/** Timeout for a preparation. Our haproxy.cfg closes connections that are silent for ten minutes. */
export const PREPARE_MS: number = 8 * 60_000;

interface Work {
  /** Has the placer replace Nova's download. Nova opens its file after `onBuilt`. */
  place(options: Abortable & { readonly onBuilt: () => void }): Promise<BytesBySource>;
  onPlaced(result: { readonly durationMs: number; readonly bytesBySource: BytesBySource }): void;
  /** `isCut`: the ordinary download cannot follow, so Nova's action fails. */
  onFailed(error: unknown, isCut: boolean): void;
  /** Ends the work, after which Nova gets the ordinary download if that is still possible. */
  readonly stopping?: AbortSignal;
}

/** Does the work within the time limit, and keeps the laws of `Preparation.run`. */
export async function runPreparation(clock: Clock, { beginAnswer, signal }: RunOptions, work: Work): Promise<boolean> {
  const startedAtMs = clock.now();
  let hasBegun = false;
  const onBuilt = (): void => {
    hasBegun = true;
    beginAnswer();
  };
  try {
    const ending = AbortSignal.any([signal, work.stopping ?? signal]);
    const bytesBySource = await within(clock, PREPARE_MS, ending, (abortOptions) =>
      work.place({ ...abortOptions, onBuilt }),
    );
    work.onPlaced({ durationMs: clock.now() - startedAtMs, bytesBySource });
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
  for (const lastMs = clock.now() + planMs - PLAN_MS; ; ) {
    const beganMs = clock.now();
    const found = await search();
    if (found !== undefined || clock.now() - beganMs < LATE_SEARCH_MS || clock.now() > lastMs) return found;
  }
}

/** The level at which the reason for an ordinary download is logged. */
export function levelOf(error: unknown): 'warn' | 'info' {
  return ['PLACER_WRONG_HASH', 'PLACER_NO_DOWNLOAD', 'PLACER_FAILED'].includes(errorCode(error) ?? '')
    ? 'warn'
    : 'info';
}
