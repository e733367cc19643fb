import type { PeerId } from '../ports/network.ts';
import type { BudgetAnswer, BudgetAsk, OriginBudget } from '../protocol/origin-budget.ts';
import { budgetDefaults, isDemand, promiseMsFor, withinBudget, isSameAllowance } from './budget-events.ts';
import type { Allowance, BudgetHolderAction, BudgetHolderEvent, BudgetOptions } from './budget-events.ts';
import { createGrantorChoice } from './grantor-choice.ts';
import { createHeldLease, nothingAllowed, createLingeringDemand, noDemand } from './holder-state.ts';

/**
 * One node's part in sharing the origin budget: asks a grantor for a lease, follows it, and lends its own share (budget
 * / members) to that grantor. A node needs a lease for every byte. If it can reach no grantor, it asks itself. Then it
 * gets its own share, but only when the last borrower has stopped counting on it. It has no I/O, clock or random source
 * of its own.
 */
export interface BudgetHolder {
  handle(event: BudgetHolderEvent, nowMs: number): readonly BudgetHolderAction[];
  /** Time at which to send `tick` if no other event comes before. */
  wakeAtMs(): number;
  status(nowMs: number): HolderStatus;
}

export interface HolderStatus {
  /** The current grantor. This node itself if it can reach no better one. */
  readonly grantor: PeerId | undefined;
  /** From the configuration of the grantor. Until it has answered, from that of this node. */
  readonly budget: OriginBudget;
  readonly allowance: Allowance;
  /** Whether this node has run long enough to have a share. */
  readonly hasShare: boolean;
  readonly members: number;
}

interface SentAsk {
  readonly kind: 'lease' | 'probe' | 'withdraw';
  readonly grantor: PeerId;
  readonly sentAtMs: number;
}

interface Token {
  readonly token: number;
  readonly receivedAtMs: number;
  readonly promiseMs: number;
}

export function createBudgetHolder(
  deps: {
    readonly self: PeerId;
    readonly budget: OriginBudget;
    readonly nowMs: number;
    /** When this node became a member. Default: now. */
    readonly joinedAtMs?: number;
    /** Higher than all sequence numbers of earlier runs: the date in microseconds. */
    readonly firstSequence: number;
  },
  chosen: Partial<BudgetOptions> = {},
): BudgetHolder {
  const options = { ...budgetDefaults, ...chosen };
  const sent = new Map<number, SentAsk>();
  const choice = createGrantorChoice(deps.self);
  const lease = createHeldLease();
  const demand = createLingeringDemand(options.lingerMs);
  let ownBudget = deps.budget;
  let grantedBudget: OriginBudget | undefined;
  let members = 1;
  let lookedAtMs = deps.nowMs;
  let grantor: PeerId | undefined;
  let token: Token | undefined;
  let failures = 0;
  let lent: { readonly to: PeerId; untilMs: number; lastRequest: number } | undefined;
  let pending: number | undefined;
  let nextAskAtMs = deps.nowMs;
  let nextProbeAtMs = deps.nowMs;
  let idleMs = options.renewMs;
  let wantedLast = false;
  let sequence = deps.firstSequence;
  let allowed: Allowance = nothingAllowed;
  let actions: BudgetHolderAction[] = [];

  /** The waiting time grows with each member that this node learns about, because others may still be unknown. */
  const hasShare = (nowMs: number): boolean => {
    const joinMs = options.joinMs === 0 ? 0 : Math.max(options.joinMs, members * options.joinMsPerMember);
    return nowMs >= (deps.joinedAtMs ?? deps.nowMs) + joinMs;
  };
  const budget = (): OriginBudget => grantedBudget ?? ownBudget;

  const send = (kind: SentAsk['kind'], to: PeerId, ask: Omit<BudgetAsk, 'sequence'>, nowMs: number): void => {
    sequence += 1;
    sent.set(sequence, { kind, grantor: to, sentAtMs: nowMs });
    actions.push({ kind: 'ask', request: sequence, grantor: to, ask: { ...ask, sequence } });
  };
  const askForLease = (to: PeerId, nowMs: number): void => {
    const isBoundElsewhere = lent !== undefined && lent.to !== to && lent.untilMs > nowMs;
    // An honest grantor does not ask for a share for much longer than this node expects.
    const isFair = token !== undefined && token.promiseMs <= 2 * promiseMsFor(true, members, options);
    const lends = token !== undefined && isFair && hasShare(nowMs) && !isBoundElsewhere;
    const ask = { token: token?.token ?? 0, lends, ...demand.at(nowMs) };
    send('lease', to, ask, nowMs);
    pending = sequence;
    wantedLast = demand.isPresent(nowMs);
    nextAskAtMs = nowMs + (wantedLast ? options.renewMs : idleMs);
    // A node without demand gives up its lease, because the grantor counts on that.
    if (!isDemand(ask)) lease.giveUp();
    if (token && lends) {
      const untilMs = token.receivedAtMs + token.promiseMs;
      lent = { to, untilMs: Math.max(untilMs, lent?.to === to ? lent.untilMs : 0), lastRequest: sequence };
    }
  };

  /** Reports to `choice` whether this node would be better off with its own share. */
  const watchGrantor = (nowMs: number): void => {
    const ms = Math.min(nowMs - lookedAtMs, options.renewMs);
    lookedAtMs = nowMs;
    if (choice.areTrusted || grantor === undefined || grantor === deps.self || !demand.isReal || !hasShare(nowMs))
      return;
    const { bytesPerSecond, keepReads } = lease.at(nowMs);
    const isUseful = keepReads > 0 && bytesPerSecond >= budget().bytesPerSecond / members / 2;
    choice.judge(grantor, { isUseful, ms, membersPerRead: Math.max(1, members / budget().reads) }, nowMs);
  };
  const choose = (nowMs: number): void => {
    const best = choice.best(nowMs);
    if (best === grantor) return;
    if (grantor !== undefined && lent?.to === grantor && lent.untilMs > nowMs) {
      // The old grantor may use the share until it answers.
      const { heldReads } = demand.at(nowMs);
      send('withdraw', grantor, { ...noDemand, heldReads, lends: false, token: token?.token ?? 0 }, nowMs);
    }
    grantor = best;
    token = undefined;
    failures = 0;
    pending = undefined;
    lease.giveUp();
    nextAskAtMs = nowMs;
  };
  const fail = (request: number, nowMs: number): void => {
    const ask = sent.get(request);
    sent.delete(request);
    if (!ask || request !== pending) return;
    pending = undefined;
    failures += 1;
    nextAskAtMs = Math.max(nowMs, Math.min(nextAskAtMs, ask.sentAtMs + options.renewMs / 2));
    if (failures < options.failuresToLeave || ask.grantor === deps.self) return;
    choice.leave(ask.grantor);
    nextProbeAtMs = nowMs + options.probeMs;
  };
  const takeAnswer = (request: number, given: BudgetAnswer, nowMs: number): void => {
    const answer = choice.areTrusted ? given : withinBudget(given, ownBudget);
    const ask = sent.get(request);
    sent.delete(request);
    if (!ask) return;
    choice.answered(ask.grantor);
    const leaseEndMs = ask.sentAtMs + Math.min(answer.leaseMs, options.leaseMs);
    if (ask.kind === 'withdraw') {
      if (lent && lent.to === ask.grantor && request > lent.lastRequest) {
        lent.untilMs = Math.min(lent.untilMs, nowMs + Math.max(answer.leaseMs, options.leaseMs));
      }
      lease.keepReads(answer.keepReads, leaseEndMs);
      return;
    }
    if (ask.kind === 'probe' || request !== pending) return;
    pending = undefined;
    failures = 0;
    const isFirst = token === undefined;
    token = { token: answer.token, receivedAtMs: nowMs, promiseMs: answer.promiseMs };
    idleMs = Math.max(options.renewMs, (answer.promiseMs - answer.leaseMs) / 3);
    grantedBudget = answer.budget;
    lease.take(answer, leaseEndMs);
    // The share is lent with the next request, because that needs a token.
    if (isFirst && hasShare(nowMs)) nextAskAtMs = nowMs;
  };

  return {
    handle(event, nowMs) {
      actions = [];
      demand.update(nowMs);
      switch (event.kind) {
        case 'budget':
          lease.budgetChanged(budget(), event.budget);
          ownBudget = event.budget;
          grantedBudget = undefined;
          nextAskAtMs = nowMs;
          break;
        case 'members':
          members = Math.max(1, event.count);
          break;
        case 'grantors':
          choice.setRanked(event.ranked, event.areTrusted);
          break;
        case 'demand': {
          const { wantsReads, heldReads, sends, wantsBytesPerSecond = Infinity } = event;
          demand.set({ wantsReads, heldReads, sends, wantsBytesPerSecond });
          demand.update(nowMs);
          break;
        }
        case 'answer':
          takeAnswer(event.request, event.answer, nowMs);
          break;
        case 'failed':
          fail(event.request, nowMs);
          break;
        case 'tick':
          break;
      }
      for (const [request, { sentAtMs }] of sent) if (nowMs - sentAtMs >= options.askTimeoutMs) fail(request, nowMs);
      lease.expire(nowMs);
      watchGrantor(nowMs);
      choose(nowMs);
      const isDue = nowMs >= nextAskAtMs || demand.isPresent(nowMs) !== wantedLast;
      if (grantor !== undefined && pending === undefined && isDue) askForLease(grantor, nowMs);
      const better = choice.toProbe(nowMs);
      if (better !== undefined && nowMs >= nextProbeAtMs) {
        nextProbeAtMs = nowMs + options.probeMs;
        send('probe', better, { ...noDemand, lends: false, token: 0 }, nowMs);
      }
      const allowance = lease.at(nowMs);
      if (isSameAllowance(allowance, allowed) && allowance.untilMs === allowed.untilMs) return actions;
      allowed = allowance;
      // `allow` comes first, because a request to this node itself is answered before the next action.
      return [{ kind: 'allow', ...allowance }, ...actions];
    },
    wakeAtMs() {
      let wakeMs = Math.min(pending === undefined ? nextAskAtMs : Infinity, lease.expiresAtMs);
      for (const { sentAtMs } of sent.values()) wakeMs = Math.min(wakeMs, sentAtMs + options.askTimeoutMs);
      if (wantedLast && !demand.isReal && pending === undefined) wakeMs = Math.min(wakeMs, demand.lingersUntilMs);
      if (choice.hasLeft) wakeMs = Math.min(wakeMs, nextProbeAtMs);
      return wakeMs;
    },
    status: (nowMs) => ({
      grantor,
      budget: budget(),
      allowance: lease.at(nowMs),
      hasShare: hasShare(nowMs),
      members,
    }),
  };
}
