/** Limits how long a seeder waits for other hosts before it falls back to reading the origin. */
import { publicScope, type DedupScope } from '@quarry/content';
import { CodedError, type Abortable, type Clock } from '@quarry/runtime';
import { SeederError } from '../seeder-error.ts';

/**
 * The remaining time that the seeder will wait for slow hosts. All attempts for an image share one budget, so an
 * attacker cannot extend the delay by sending more offers.
 */
export interface WaitBudget {
  leftMs: number;
  /** Hosts that send below this rate use up the budget. */
  readonly minBytesPerSecond: () => number;
}

export interface PacedOptions extends Abortable {
  /** Reports the number of additional bytes received. */
  readonly onBytes: (bytes: number) => void;
  /**
   * Reports that the transfer is queued behind this seeder's other transfers. That time is not charged to the budget.
   */
  readonly onQueued: () => void;
}

/** Must be shorter than the time that a host waits for a seeder that is making no progress. */
export const MAX_BUDGET_MS = 20_000;
/**
 * The minimum acceptable transfer rates. Public images require a higher rate, because any host can offer one and all
 * hosts wait for it. A private image is worth waiting longer for, because the alternative is to read it back from the
 * Glance store, and a host that needs it sooner can stop waiting.
 */
const MIN_BYTES_PER_SECOND = {
  private: 2 ** 17,
  public: 2 ** 20,
  awaitedPublic: 8 * 2 ** 20,
};
const TICK_MS = 1000;

export function createWaitBudget(dedupScope: DedupScope, isAwaited: () => boolean = () => false): WaitBudget {
  const minBytesPerSecond = (): number => {
    if (dedupScope !== publicScope) return MIN_BYTES_PER_SECOND.private;
    return isAwaited() ? MIN_BYTES_PER_SECOND.awaitedPublic : MIN_BYTES_PER_SECOND.public;
  };
  return { leftMs: MAX_BUDGET_MS, minBytesPerSecond };
}

/** Returns the budget that remains after `bytes` arrived over `passedMs`. */
function budgetAfter({ leftMs, minBytesPerSecond }: WaitBudget, passedMs: number, bytes: number): number {
  return Math.min(MAX_BUDGET_MS, leftMs - passedMs + (1000 * bytes) / minBytesPerSecond());
}

/** Runs `work`, and aborts it with SEEDER_OFFER_TIMEOUT when the wait budget is exhausted. */
export async function withinBudget<T>(
  clock: Clock,
  budget: WaitBudget,
  { signal, onBytes }: Pick<PacedOptions, 'signal' | 'onBytes'>,
  work: (options: PacedOptions) => Promise<T>,
): Promise<T> {
  const tooSlow = new SeederError('SEEDER_OFFER_TIMEOUT', 'the other hosts are sending the image too slowly');
  if (budget.leftMs <= 0) throw tooSlow;
  const timeout = new AbortController();
  let bytes = 0;
  let wasQueued = false;
  const tick = (): void => {
    if (!wasQueued) budget.leftMs = budgetAfter(budget, TICK_MS, bytes);
    bytes = 0;
    wasQueued = false;
    if (budget.leftMs <= 0) timeout.abort(tooSlow);
    else cancel = clock.after(TICK_MS, tick);
  };
  let cancel = clock.after(TICK_MS, tick);
  try {
    return await work({
      signal: AbortSignal.any([signal, timeout.signal]),
      onBytes(count) {
        bytes += count;
        onBytes(count);
      },
      onQueued() {
        wasQueued = true;
      },
    });
  } finally {
    cancel();
    if (!timeout.signal.aborted) budget.leftMs = budgetAfter(budget, 0, bytes);
  }
}

/** Runs a fetch, and aborts it with SWARM_NO_SOURCE as soon as the tracker has no source for some part of it. */
export function unlessNoSource<T>(
  { signal }: Abortable,
  fetch: (options: Abortable & { readonly onNoSource: () => void }) => Promise<T>,
): Promise<T> {
  const noSource = new AbortController();
  const onNoSource = (): void => noSource.abort(new CodedError('SWARM_NO_SOURCE', 'no host has all of the chunks'));
  return fetch({ signal: AbortSignal.any([signal, noSource.signal]), onNoSource });
}
