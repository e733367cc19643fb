import type { BudgetAnswer, OriginBudget, BudgetAsk } from '../protocol/origin-budget.ts';
import { isDemand } from './budget-events.ts';
import type { Allowance } from './budget-events.ts';

/** The allowance of a node, from the answers of its grantors. */
export interface HeldLease {
  at(nowMs: number): Allowance;
  /** Replaces the lease. Reads that it allowed before may continue until the last lease ends. */
  take(answer: Omit<BudgetAnswer, 'budget'>, untilMs: number): void;
  /** Without a new lease, this number of running reads may continue. */
  keepReads(reads: number, untilMs: number): void;
  /** Returns the lease. Running reads may continue. */
  giveUp(): void;
  /**
   * Reduces the lease at once if the budget shrinks, before the grantor answers. So all leases together do not exceed
   * the new budget.
   */
  budgetChanged(before: OriginBudget, after: OriginBudget): void;
  /** Removes what has expired. */
  expire(nowMs: number): void;
  /** Time at which the next part of the allowance expires. */
  readonly expiresAtMs: number;
}

export const nothingAllowed: Allowance = Object.freeze({ bytesPerSecond: 0, reads: 0, keepReads: 0, untilMs: 0 });

export function createHeldLease(): HeldLease {
  let lease = nothingAllowed;
  /** Number of running reads that may continue, and until when. */
  let kept: { readonly reads: number; readonly untilMs: number }[] = [];
  return {
    at(nowMs) {
      const live = kept.filter(({ untilMs }) => untilMs > nowMs);
      const keepReads = live.reduce((most, { reads }) => Math.max(most, reads), 0);
      return lease.untilMs > nowMs
        ? { ...lease, keepReads: Math.max(lease.reads, keepReads) }
        : { ...nothingAllowed, keepReads };
    },
    take({ bytesPerSecond, reads, keepReads }, untilMs) {
      lease = { bytesPerSecond, reads, keepReads, untilMs };
      kept.push({ reads: keepReads, untilMs });
    },
    keepReads: (reads, untilMs) => void kept.push({ reads, untilMs }),
    giveUp() {
      lease = nothingAllowed;
    },
    budgetChanged(before, after) {
      if (after.bytesPerSecond >= before.bytesPerSecond) return;
      // An unlimited lease cannot be reduced by a factor. The next answer contains the new limit.
      const part = before.bytesPerSecond === Infinity ? 0 : after.bytesPerSecond / before.bytesPerSecond;
      lease = { ...lease, bytesPerSecond: part === 0 ? 0 : lease.bytesPerSecond * part };
    },
    expire(nowMs) {
      if (lease.untilMs <= nowMs) lease = nothingAllowed;
      kept = kept.filter(({ untilMs }) => untilMs > nowMs);
    },
    get expiresAtMs() {
      const isEmpty = lease.bytesPerSecond === 0 && lease.reads === 0;
      return Math.min(isEmpty ? Infinity : lease.untilMs, ...kept.map(({ untilMs }) => untilMs));
    },
  };
}

export type Demand = Pick<BudgetAsk, 'wantsReads' | 'heldReads' | 'sends' | 'wantsBytesPerSecond'>;

export const noDemand: Demand = Object.freeze({
  wantsReads: 0,
  heldReads: 0,
  sends: false,
  wantsBytesPerSecond: Infinity,
});

/** The demand of a node. It lingers for a short time, so that a lease is not returned between two pieces. */
export interface LingeringDemand {
  set(demand: Demand): void;
  /** Call it before each use, because the demand lingers from the last call on. */
  update(nowMs: number): void;
  /** Whether there is demand now. */
  readonly isReal: boolean;
  /** Whether there is demand now or was a short time ago. */
  isPresent(nowMs: number): boolean;
  /** The demand to ask for. `heldReads` is always the real number. */
  at(nowMs: number): Demand;
  readonly lingersUntilMs: number;
}

export function createLingeringDemand(lingerMs: number): LingeringDemand {
  let demand = noDemand;
  /** The last demand that was not empty. */
  let last = noDemand;
  let lingersUntilMs = -Infinity;
  const isPresent = (nowMs: number): boolean => isDemand(demand) || nowMs < lingersUntilMs;
  return {
    set(changed) {
      demand = changed;
    },
    update(nowMs) {
      if (!isDemand(demand)) return;
      lingersUntilMs = nowMs + lingerMs;
      if (demand.wantsReads > 0 || demand.sends) last = demand;
    },
    get isReal() {
      return isDemand(demand);
    },
    isPresent,
    at: (nowMs) => (!isDemand(demand) && isPresent(nowMs) ? { ...last, heldReads: demand.heldReads } : demand),
    get lingersUntilMs() {
      return lingersUntilMs;
    },
  };
}
