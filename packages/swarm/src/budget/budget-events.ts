import type { PeerId } from '@quarry/content';
import type { BudgetAnswer, BudgetAsk, OriginBudget } from '../protocol/origin-budget.ts';
import type { OriginAllowance } from '../scheduler/fetch-events.ts';

export type BudgetHolderEvent =
  /** The configuration of this node. */
  | { readonly kind: 'budget'; readonly budget: OriginBudget }
  /** Number of members that may hold a share, this node included (see MemberRoll). */
  | { readonly kind: 'members'; readonly count: number }
  /**
   * The peers that may grant leases, best first. The last one is this node. `areTrusted`: the operator's configuration
   * names them.
   */
  | { readonly kind: 'grantors'; readonly ranked: readonly PeerId[]; readonly areTrusted: boolean }
  /** The current demand of this node. Sent when it changes. */
  | {
      readonly kind: 'demand';
      readonly wantsReads: number;
      readonly heldReads: number;
      readonly sends: boolean;
      readonly wantsBytesPerSecond?: number | undefined;
    }
  | { readonly kind: 'answer'; readonly request: number; readonly answer: BudgetAnswer }
  /** The request failed. The holder detects timeouts itself. */
  | { readonly kind: 'failed'; readonly request: number }
  | { readonly kind: 'tick' };

export type BudgetHolderAction =
  | { readonly kind: 'ask'; readonly request: number; readonly grantor: PeerId; readonly ask: BudgetAsk }
  /** The current allowance. It replaces the last one. Before the first one nothing is allowed. */
  | ({ readonly kind: 'allow' } & Allowance);

/** The current limits on reads from the origin. The reader must stop at `untilMs`, unless they are renewed. */
export interface Allowance extends OriginAllowance {
  readonly untilMs: number;
}

export const budgetDefaults = {
  /** Validity of a lease. Short, because the unused part is lost for this time. */
  leaseMs: 2000,
  /**
   * Interval at which a holder without demand renews its promise: the longer of the two. So the grantor receives at
   * most 1 / idleMsPerMember messages per millisecond.
   */
  idleMs: 2000,
  idleMsPerMember: 10,
  /** If there are more readers than reads, each reads for this time. */
  turnMs: 2000,
  /** Interval at which a lease is renewed while there is demand. Short, so that one lost message has no effect. */
  renewMs: 500,
  askTimeoutMs: 700,
  /**
   * A new node neither lends nor uses its own share for this time, because the other nodes must know it first. Must be
   * at least 1.5 times the interval at which members announce themselves.
   */
  joinMs: 15_000,
  /** The same per known member, if that is longer, because nodes announce themselves less often in large clusters. */
  joinMsPerMember: 450,
  /** Demand counts for this time after its end, so that a lease is not returned between two pieces. */
  lingerMs: 500,
  /** After this number of requests in a row without an answer, the next grantor is asked. */
  failuresToLeave: 2,
  /** Interval at which a grantor that did not answer is tried again. */
  probeMs: 2000,
} as const;

export type BudgetOptions = Readonly<Record<keyof typeof budgetDefaults, number>>;

/**
 * Time in milliseconds for which a holder lends its share after each answer. The more members there are, the less often
 * an idle holder renews this promise.
 */
export function promiseMsFor(isIdle: boolean, members: number, options: BudgetOptions): number {
  const { leaseMs, idleMs, idleMsPerMember } = options;
  if (!isIdle) return 3 * leaseMs;
  return Math.max(3 * leaseMs, 3 * Math.max(idleMs, members * idleMsPerMember) + leaseMs);
}

/** Limits a lease from an untrusted grantor to the cluster's budget in this node's own configuration. */
export function withinBudget(answer: BudgetAnswer, budget: OriginBudget): BudgetAnswer {
  return {
    ...answer,
    bytesPerSecond: Math.min(answer.bytesPerSecond, budget.bytesPerSecond),
    reads: Math.min(answer.reads, budget.reads),
    keepReads: Math.min(answer.keepReads, budget.reads),
    budget,
  };
}

/** A holder that asks for nothing gives up its lease. */
export function isDemand(ask: Pick<BudgetAsk, 'wantsReads' | 'heldReads' | 'sends'>): boolean {
  return ask.wantsReads > 0 || ask.heldReads > 0 || ask.sends;
}

export function isSameAllowance(a: OriginAllowance, b: OriginAllowance): boolean {
  return a.bytesPerSecond === b.bytesPerSecond && a.reads === b.reads && a.keepReads === b.keepReads;
}
