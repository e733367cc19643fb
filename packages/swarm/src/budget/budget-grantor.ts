import type { PeerId } from '@quarry/content';
import type { BudgetAnswer, BudgetAsk, OriginBudget } from '../protocol/origin-budget.ts';
import { budgetDefaults, isDemand, promiseMsFor } from './budget-events.ts';
import type { BudgetOptions } from './budget-events.ts';
import { shareBytes, shareReads } from './share-out.ts';
import type { Claim, Portion } from './share-out.ts';

/**
 * Grants leases from the shares that holders have lent it, and from nothing else. A share is lent to one grantor at a
 * time. So if there are two grantors, because the cluster is divided or members disagree, the reads get slower, but
 * never exceed the budget. It has no I/O, clock or random source of its own, and needs no tick.
 */
export interface BudgetGrantor {
  /** Undefined: the request is outdated, because a later one of the same holder has arrived. */
  answer(holder: PeerId, ask: BudgetAsk, nowMs: number): BudgetAnswer | undefined;
  setBudget(budget: OriginBudget): void;
  /** Number of members that this node knows, itself included. Each has one share. */
  setMembers(count: number): void;
  status(nowMs: number): GrantorStatus;
}

export interface GrantorStatus {
  /** Number of members that have lent their share. */
  readonly lenders: number;
  /** Their part of the budget, from 0 to 1. */
  readonly lentPart: number;
  /** Number of members with a lease. */
  readonly leases: number;
}

interface Lease {
  readonly token: number;
  readonly bytesPerSecond: number;
  readonly keepReads: number;
  readonly untilMs: number;
  readonly promiseUntilMs: number;
}

interface Holder {
  sequence: number;
  ask: BudgetAsk;
  /** Answers that the holder may still use, oldest first. */
  leases: Lease[];
  promiseUntilMs: number;
  turnSinceMs: number | undefined;
  waitsSinceMs: number | undefined;
  /** Time after which the state of the holder does not matter any more. */
  forgetAtMs: number;
}

/** A part of the budget, and the number of running reads that may continue. */
type Grant = Pick<BudgetAnswer, 'bytesPerSecond' | 'reads' | 'keepReads'>;

const NO_GRANT: Grant = { bytesPerSecond: 0, reads: 0, keepReads: 0 };
/**
 * Milliseconds for which a holder may keep all its running reads, and its last one, while other holders have none. The
 * second time is long, because some stores must send the whole image again after an interruption.
 */
const KEEP_ALL_MS = 30_000;
const KEEP_LAST_MS = 600_000;

export function createBudgetGrantor(
  deps: {
    readonly budget: OriginBudget;
    /** The first token, from 1 to 2^52. Random, so that tokens of an earlier run are not valid. */
    readonly firstToken: number;
    readonly nowMs: number;
  },
  chosen: Partial<BudgetOptions> = {},
): BudgetGrantor {
  const options = { ...budgetDefaults, ...chosen };
  /** Leases from an earlier run of this node have expired by then. */
  const readyAtMs = deps.nowMs + options.leaseMs;
  const holders = new Map<PeerId, Holder>();
  let { budget } = deps;
  let members = 1;
  let lastToken = deps.firstToken;
  let lastPruneMs = deps.nowMs;

  const prune = (nowMs: number): void => {
    if (nowMs - lastPruneMs < options.leaseMs) return;
    lastPruneMs = nowMs;
    for (const [peer, { forgetAtMs }] of holders) if (forgetAtMs <= nowMs) holders.delete(peer);
  };
  const poolAt = (nowMs: number): Pool =>
    poolOf(nowMs < readyAtMs ? [] : holders.values(), members, budget, nowMs + options.leaseMs);
  const claimsAt = (nowMs: number): Map<PeerId, Claim> => {
    const claims = new Map<PeerId, Claim>();
    for (const [peer, holder] of holders) {
      const { ask, leases, turnSinceMs, waitsSinceMs } = holder;
      // A holder that did not ask again during a whole lease has left, or has no demand.
      if (isDemand(ask) && (leases.at(-1)?.untilMs ?? 0) > nowMs)
        claims.set(peer, { ...ask, turnSinceMs, waitsSinceMs, mayRead: committed(holder, nowMs).reads > 0 });
    }
    return claims;
  };

  /** Divides the pool among all members with demand, and returns the part of this holder. */
  const grant = (peer: PeerId, holder: Holder, heldBefore: number, nowMs: number): Grant => {
    const pool = poolAt(nowMs);
    const { ask, turnSinceMs, waitsSinceMs } = holder;
    const claims = claimsAt(nowMs);
    claims.set(peer, { ...ask, turnSinceMs, waitsSinceMs, mayRead: false });
    const sharers = new Map(claims);
    const readers = [...claims.values()].filter(({ wantsReads, heldReads }) => wantsReads + heldReads > 0);
    // If there are too few reads, each reader gets one for a short time now and then.
    let isScarce = readers.length > pool.reads;
    let [othersBytes, othersReads, keptReads] = [0, 0, 0];
    for (const [id, other] of holders) {
      if (other === holder) continue;
      isScarce ||= claims.get(id)?.waitsSinceMs !== undefined;
      const { bytesPerSecond, reads } = committed(other, nowMs);
      othersBytes += bytesPerSecond;
      othersReads += reads;
      if (nowMs - (other.turnSinceMs ?? nowMs) < options.turnMs) continue;
      const kept = Math.min(reads, mayKeep(other, true, nowMs));
      // A read that continues after its turn is not free. Otherwise the member that asks at the right moment would get
      // the next one.
      if (kept > 0) sharers.delete(id);
      keptReads += kept;
    }
    const fairReads = shareReads(sharers, pool.reads - keptReads, { nowMs, turnMs: options.turnMs }).get(peer) ?? 0;
    const reads = atMost(fairReads, pool.reads - othersReads);
    // Running reads may continue if they were granted here and the lent shares cover them. Reads that another grantor
    // allowed end with its lease.
    const kept = Math.min(mayKeep(holder, isScarce, nowMs), heldBefore);
    const keepReads = Math.max(reads, atMost(kept, pool.reads - othersReads));
    claims.set(peer, { ...ask, turnSinceMs, waitsSinceMs, mayRead: keepReads > 0 });
    const fairBytes = shareBytes(claims, pool.bytesPerSecond).get(peer) ?? 0;
    return { bytesPerSecond: atMost(fairBytes, pool.bytesPerSecond - othersBytes), reads, keepReads };
  };

  return {
    answer(peer, ask, nowMs) {
      prune(nowMs);
      const holder = holders.get(peer) ?? newHolder(ask);
      if (ask.sequence <= holder.sequence) return undefined;
      const heldBefore = committed(holder, nowMs).reads;
      holders.set(peer, holder);
      update(holder, ask);
      const promiseMs = promiseMsFor(!isDemand(ask), members, options);
      let granted: Grant = NO_GRANT;
      if (isDemand(ask)) granted = grant(peer, holder, heldBefore, nowMs);
      // A holder without demand has given up its lease. The tokens stay valid for its promises.
      else holder.leases = holder.leases.map((lease) => ({ ...lease, bytesPerSecond: 0, keepReads: 0 }));
      const { bytesPerSecond, reads, keepReads } = granted;
      noteTurn(holder, reads > 0 || keepReads > 0, nowMs);
      lastToken += 1;
      const promiseUntilMs = nowMs + promiseMs;
      holder.leases = holder.leases.filter((lease) => Math.max(lease.untilMs, lease.promiseUntilMs) > nowMs);
      holder.leases.push({
        token: lastToken,
        bytesPerSecond,
        keepReads,
        untilMs: nowMs + options.leaseMs,
        promiseUntilMs,
      });
      holder.forgetAtMs = Math.max(holder.forgetAtMs, promiseUntilMs);
      return { token: lastToken, leaseMs: options.leaseMs, promiseMs, ...granted, budget };
    },
    setBudget(next) {
      budget = next;
    },
    setMembers(count) {
      members = Math.max(1, count);
    },
    status(nowMs) {
      const { part, lenders } = poolAt(nowMs);
      const isLeased = (holder: Holder): boolean => committed(holder, nowMs).bytesPerSecond > 0;
      return { lenders, lentPart: part, leases: [...holders.values()].filter(isLeased).length };
    },
  };
}

interface Pool extends Portion {
  /** The lent part of the budget, from 0 to 1. */
  readonly part: number;
  readonly lenders: number;
}

/** The shares that are lent until `untilMs`. */
function poolOf(holders: Iterable<Holder>, members: number, budget: OriginBudget, untilMs: number): Pool {
  let lenders = 0;
  for (const { ask, promiseUntilMs } of holders) if (ask.lends && promiseUntilMs >= untilMs) lenders += 1;
  const part = Math.min(1, lenders / members);
  if (part === 0) return { bytesPerSecond: 0, reads: 0, part, lenders };
  return {
    bytesPerSecond: budget.bytesPerSecond * part,
    reads: lentReads(budget.reads, lenders, members),
    part,
    lenders,
  };
}

function newHolder(ask: BudgetAsk): Holder {
  return {
    sequence: -1,
    ask,
    leases: [],
    promiseUntilMs: 0,
    turnSinceMs: undefined,
    waitsSinceMs: undefined,
    forgetAtMs: 0,
  };
}

/** Takes the latest request of a holder. */
function update(holder: Holder, ask: BudgetAsk): void {
  holder.sequence = ask.sequence;
  holder.ask = ask;
  const returned = holder.leases.find(({ token }) => token === ask.token);
  if (!ask.lends) holder.promiseUntilMs = 0;
  else if (returned) holder.promiseUntilMs = Math.max(holder.promiseUntilMs, returned.promiseUntilMs);
  if (!returned) return;
  // The holder has stopped using earlier leases, except for running reads.
  holder.leases = holder.leases.map((lease) =>
    lease.token >= ask.token
      ? lease
      : { ...lease, bytesPerSecond: 0, keepReads: Math.min(lease.keepReads, ask.heldReads) },
  );
}

/** What the valid leases of the holder allow. */
function committed({ leases }: Holder, nowMs: number): Portion {
  let [bytesPerSecond, reads] = [0, 0];
  for (const lease of leases) {
    if (lease.untilMs <= nowMs) continue;
    bytesPerSecond = Math.max(bytesPerSecond, lease.bytesPerSecond);
    reads = Math.max(reads, lease.keepReads);
  }
  return { bytesPerSecond, reads };
}

/** Number of running reads that the holder may keep, even if its share is smaller. */
function mayKeep({ ask, turnSinceMs = -Infinity }: Holder, isScarce: boolean, nowMs: number): number {
  const heldMs = nowMs - turnSinceMs;
  if (!isScarce || heldMs < KEEP_ALL_MS) return ask.heldReads;
  return heldMs < KEEP_LAST_MS ? Math.min(1, ask.heldReads) : 0;
}

/**
 * Whole reads of the shares that were lent. The fraction of a read goes to the grantor that has more than half of all
 * shares: there is at most one, so all grantors together never have too many.
 */
function lentReads(reads: number, lenders: number, members: number): number {
  if (reads === Infinity || lenders >= members) return reads;
  const exact = (reads * lenders) / members;
  return 2 * lenders > members ? Math.ceil(exact) : Math.floor(exact);
}

function noteTurn(holder: Holder, reads: boolean, nowMs: number): void {
  holder.turnSinceMs = reads ? (holder.turnSinceMs ?? nowMs) : undefined;
  holder.waitsSinceMs = !reads && holder.ask.wantsReads > 0 ? (holder.waitsSinceMs ?? nowMs) : undefined;
}

/** An integer from 0 to `free`, or Infinity. */
function atMost(wanted: number, free: number): number {
  // Infinity - Infinity: there is no limit, and another node has taken it.
  const bound = Number.isNaN(free) ? Infinity : free;
  return Math.max(0, Math.floor(Math.min(wanted, bound) + 1e-6));
}
