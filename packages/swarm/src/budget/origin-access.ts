import type { OriginRead } from '@quarry/content';
import { abortable } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { unlimitedAllowance } from '../scheduler/fetch-events.ts';
import type { OriginAllowance, Role } from '../scheduler/fetch-events.ts';
import type { Membership } from '../membership/membership.ts';
import type { BaseDeps } from '../scope.ts';
import { budgetDefaults, isSameAllowance } from './budget-events.ts';
import type { BudgetOptions } from './budget-events.ts';
import { createOriginBudgetKeeper } from './origin-budget-keeper.ts';
import type { OriginBudgetKeeper } from './origin-budget-keeper.ts';

/**
 * Divides the reads from the origin that this node may make between its fetches and passing downloads. Passing
 * downloads go first, because a client waits for them. Of two or more reads, one is kept for fetches that want it; a
 * single read alternates.
 */
export interface OriginReads {
  /** Resolves when one more read may start. Rejects with the signal's reason. */
  open(waiting: { readonly signal: AbortSignal }): Promise<OriginRead>;
  /** Sets the number of reads that the fetcher wants, and the number that it is running. */
  fetcherDemand(wantsReads: number, heldReads: number): void;
  /** Pauses all reads, or resumes them. */
  setHeld(isHeld: boolean): void;
  /** Sets the reads that this node may make now. */
  allow(allowance: OriginAllowance): void;
}

/** A fetch whose turn it is, and which does not read, loses it. */
const TURN_MS = 1000;

export function createOriginReads(deps: {
  readonly clock: Clock;
  readonly keeper: () => OriginBudgetKeeper;
  readonly limitFetcher: (allowance: OriginAllowance) => void;
  /** Aborts when the swarm closes: nothing more may be read then. */
  readonly closing: AbortSignal;
}): OriginReads {
  const waiters: (() => void)[] = [];
  /** Oldest first. If fewer reads are allowed, the newest ones pause. */
  const open = new Set<OriginRead>();
  const paused = new Set<() => void>();
  let allowance: OriginAllowance = unlimitedAllowance;
  let fetcher = { wantsReads: 0, heldReads: 0 };
  let isFetchersTurn = false;
  let isHeld = false;
  let reportedDemand = { wantsReads: 0, heldReads: 0 };
  let reportedAllowance: OriginAllowance = unlimitedAllowance;
  let cancelTurn = (): void => {};

  const reads = (): number => (allowance.bytesPerSecond > 0 && !isHeld ? allowance.reads : 0);
  /** Maximum number of reads of passing downloads. */
  const maxOpen = (): number => {
    if (fetcher.wantsReads === 0) return reads();
    return reads() >= 2 ? reads() - 1 : isFetchersTurn ? 0 : reads();
  };
  const settle = (mustReport = false): void => {
    while (waiters.length > 0 && open.size < maxOpen() && open.size + fetcher.heldReads < reads()) waiters.shift()?.();
    for (const check of paused) check();
    const reserved = Math.min(waiters.length, Math.max(0, maxOpen() - open.size));
    reportChanges(reserved, mustReport);
  };
  const reportChanges = (reserved: number, mustReport: boolean): void => {
    const outside = open.size + waiters.length;
    const demand = { wantsReads: fetcher.wantsReads + outside, heldReads: fetcher.heldReads + open.size };
    const { bytesPerSecond } = allowance;
    const next = {
      bytesPerSecond,
      reads: Math.max(0, reads() - open.size - reserved),
      keepReads: isHeld ? 0 : Math.max(0, allowance.keepReads - open.size),
    };
    if (mustReport || !isSameAllowance(next, reportedAllowance)) {
      reportedAllowance = next;
      deps.limitFetcher(next);
    }
    if (demand.wantsReads === reportedDemand.wantsReads && demand.heldReads === reportedDemand.heldReads) return;
    reportedDemand = demand;
    deps.keeper().demand(demand.wantsReads, demand.heldReads);
  };
  const giveFetcherTurn = (): void => {
    cancelTurn();
    isFetchersTurn = fetcher.wantsReads > 0;
    if (!isFetchersTurn) return;
    cancelTurn = deps.clock.after(TURN_MS, () => {
      isFetchersTurn = false;
      settle();
    });
  };
  const mayContinue = (read: OriginRead): boolean => !isHeld && [...open].indexOf(read) < allowance.keepReads;
  const begin = (): OriginRead => {
    const { closing } = deps;
    /** Joined once for each signal, because a read takes bytes many times. */
    let joined: { readonly caller: AbortSignal | undefined; readonly signal: AbortSignal } = {
      caller: undefined,
      signal: closing,
    };
    const read: OriginRead = {
      async take(bytes, waiting) {
        const caller = waiting?.signal;
        if (caller !== joined.caller)
          joined = { caller, signal: caller ? AbortSignal.any([caller, closing]) : closing };
        const { signal: ending } = joined;
        ending.throwIfAborted();
        if (!mayContinue(read)) await waitUntil(() => mayContinue(read), paused, ending);
        await deps.keeper().take(bytes, { signal: ending });
      },
      release() {
        if (!open.delete(read)) return;
        giveFetcherTurn();
        settle();
      },
    };
    open.add(read);
    return read;
  };

  return {
    open: ({ signal }) =>
      abortable(signal, (resolve) => {
        const admit = (): void => resolve(begin());
        waiters.push(admit);
        settle();
        return () => {
          waiters.splice(waiters.indexOf(admit), 1);
          settle();
        };
      }),
    fetcherDemand(wantsReads, heldReads) {
      fetcher = { wantsReads, heldReads };
      if (heldReads > 0 || wantsReads === 0) {
        cancelTurn();
        isFetchersTurn = false;
      }
      settle();
    },
    setHeld(next) {
      isHeld = next;
      settle(true);
    },
    allow(next) {
      allowance = next;
      settle(true);
    },
  };
}

/** Resolves when `isMet` returns true. It is called each time that the functions in `checks` are called. */
function waitUntil(isMet: () => boolean, checks: Set<() => void>, signal: AbortSignal): Promise<void> {
  return abortable(signal, (resolve) => {
    const check = (): void => {
      if (!isMet()) return;
      checks.delete(check);
      resolve();
    };
    checks.add(check);
    return () => checks.delete(check);
  });
}

/** This node's part of the origin budget, and its reads from the origin, which follow it. */
export interface OriginAccess {
  readonly budget: OriginBudgetKeeper;
  readonly reads: OriginReads;
}

export function createOriginAccess(
  deps: BaseDeps & {
    readonly membership: Membership;
    readonly limitFetcher: (allowance: OriginAllowance) => void;
    /** Aborts when the swarm closes. */
    readonly closing: AbortSignal;
  },
  options: {
    readonly role: Role;
    readonly originBytesPerSecond: number;
    readonly originReads: number;
    readonly budget: Partial<BudgetOptions>;
  },
): OriginAccess {
  const { membership } = deps;
  const budget = createOriginBudgetKeeper(
    {
      ...deps,
      connect: (peer, waiting) => membership.connect(peer, waiting),
      seeders: () => [...membership.ready()].filter(([, role]) => role === 'seeder').map(([peer]) => peer),
      members: () => [...membership.all()].map(({ record }) => record.peer),
      onAllowance: (allowance) => reads.allow(allowance),
    },
    {
      role: options.role,
      budget: { bytesPerSecond: options.originBytesPerSecond, reads: options.originReads },
      uses: { ...budgetDefaults, ...options.budget },
    },
  );
  const reads = createOriginReads({ ...deps, keeper: () => budget });
  return { budget, reads };
}
