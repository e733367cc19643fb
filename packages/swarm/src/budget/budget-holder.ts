import type { PeerId } from '@quarry/content';
import type { BudgetAnswer, BudgetAsk, OriginBudget } from '../protocol/origin-budget.ts';
import { budgetDefaults, isDemand, promiseMsFor, withinBudget, isSameAllowance } from './budget-events.ts';
import type { Allowance, BudgetHolderAction, BudgetHolderEvent, BudgetOptions } from './budget-events.ts';
import { createGrantorChoice } from './grantor-choice.ts';
import type { GrantorChoice } from './grantor-choice.ts';
import { createHeldLease, nothingAllowed, createLingeringDemand, noDemand } from './holder-state.ts';
import type { HeldLease, LingeringDemand } from './holder-state.ts';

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

interface HolderState {
  readonly options: BudgetOptions;
  readonly self: PeerId;
  readonly joinedAtMs: number;
  /** Requests without an answer, by sequence number. */
  readonly sent: Map<number, SentAsk>;
  readonly choice: GrantorChoice;
  readonly lease: HeldLease;
  readonly demand: LingeringDemand;
  readonly actions: BudgetHolderAction[];
  ownBudget: OriginBudget;
  grantedBudget?: OriginBudget | undefined;
  members: number;
  judgedAtMs: number;
  grantor?: PeerId;
  /** From the last answer of the current grantor. */
  token?: { readonly token: number; readonly receivedAtMs: number; readonly promiseMs: number } | undefined;
  failures: number;
  /** The grantor that may use the share of this node. */
  lent?: { readonly to: PeerId; untilMs: number; lastRequest: number };
  /** Sequence number of the open request for a lease. */
  pending?: number | undefined;
  nextAskAtMs: number;
  nextProbeAtMs: number;
  /** Interval between requests while there is no demand. */
  idleMs: number;
  hadDemand: boolean;
  sequence: number;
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
  const state: HolderState = {
    options,
    self: deps.self,
    joinedAtMs: deps.joinedAtMs ?? deps.nowMs,
    sent: new Map(),
    choice: createGrantorChoice(deps.self),
    lease: createHeldLease(),
    demand: createLingeringDemand(options.lingerMs),
    actions: [],
    ownBudget: deps.budget,
    members: 1,
    judgedAtMs: deps.nowMs,
    failures: 0,
    nextAskAtMs: deps.nowMs,
    nextProbeAtMs: deps.nowMs,
    idleMs: options.renewMs,
    hadDemand: false,
    sequence: deps.firstSequence,
  };
  let allowed = nothingAllowed;
  return {
    handle(event, nowMs) {
      state.demand.update(nowMs);
      takeEvent(state, event, nowMs);
      advance(state, nowMs);
      const actions = state.actions.splice(0);
      const allowance = state.lease.at(nowMs);
      if (isSameAllowance(allowance, allowed) && allowance.untilMs === allowed.untilMs) return actions;
      allowed = allowance;
      // `allow` comes first, because a request to this node itself is answered before the next action.
      return [{ kind: 'allow', ...allowance }, ...actions];
    },
    wakeAtMs: () => wakeAtMs(state),
    status: (nowMs) => ({
      grantor: state.grantor,
      budget: budgetOf(state),
      allowance: state.lease.at(nowMs),
      hasShare: hasShare(state, nowMs),
      members: state.members,
    }),
  };
}

function takeEvent(state: HolderState, event: BudgetHolderEvent, nowMs: number): void {
  const { choice, lease, demand } = state;
  switch (event.kind) {
    case 'budget':
      lease.budgetChanged(budgetOf(state), event.budget);
      state.ownBudget = event.budget;
      state.grantedBudget = undefined;
      state.nextAskAtMs = nowMs;
      break;
    case 'members':
      state.members = Math.max(1, event.count);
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
      takeAnswer(state, event.request, event.answer, nowMs);
      break;
    case 'failed':
      fail(state, event.request, nowMs);
      break;
    case 'tick':
      break;
  }
}

/** Handles timeouts, chooses the grantor, and sends the requests that are due. */
function advance(state: HolderState, nowMs: number): void {
  const { options, sent, choice, lease, demand } = state;
  for (const [request, { sentAtMs }] of sent) if (nowMs - sentAtMs >= options.askTimeoutMs) fail(state, request, nowMs);
  lease.expire(nowMs);
  watchGrantor(state, nowMs);
  choose(state, nowMs);
  const isDue = nowMs >= state.nextAskAtMs || demand.isPresent(nowMs) !== state.hadDemand;
  if (state.grantor !== undefined && state.pending === undefined && isDue) askForLease(state, state.grantor, nowMs);
  const better = choice.toProbe(nowMs);
  if (better !== undefined && nowMs >= state.nextProbeAtMs) {
    state.nextProbeAtMs = nowMs + options.probeMs;
    send(state, 'probe', better, { ...noDemand, lends: false, token: 0 }, nowMs);
  }
}

function wakeAtMs(state: HolderState): number {
  const { options, sent, choice, lease, demand } = state;
  let wakeMs = Math.min(state.pending === undefined ? state.nextAskAtMs : Infinity, lease.expiresAtMs);
  for (const { sentAtMs } of sent.values()) wakeMs = Math.min(wakeMs, sentAtMs + options.askTimeoutMs);
  if (state.hadDemand && !demand.isReal && state.pending === undefined)
    wakeMs = Math.min(wakeMs, demand.lingersUntilMs);
  if (choice.hasLeft) wakeMs = Math.min(wakeMs, state.nextProbeAtMs);
  return wakeMs;
}

/** The waiting time grows with each member that this node learns about, because others may still be unknown. */
function hasShare(state: HolderState, nowMs: number): boolean {
  const { options } = state;
  const joinMs = options.joinMs === 0 ? 0 : Math.max(options.joinMs, state.members * options.joinMsPerMember);
  return nowMs >= state.joinedAtMs + joinMs;
}

function budgetOf(state: HolderState): OriginBudget {
  return state.grantedBudget ?? state.ownBudget;
}

function send(
  state: HolderState,
  kind: SentAsk['kind'],
  to: PeerId,
  ask: Omit<BudgetAsk, 'sequence'>,
  nowMs: number,
): void {
  const { sent } = state;
  state.sequence += 1;
  sent.set(state.sequence, { kind, grantor: to, sentAtMs: nowMs });
  state.actions.push({ kind: 'ask', request: state.sequence, grantor: to, ask: { ...ask, sequence: state.sequence } });
}

function askForLease(state: HolderState, to: PeerId, nowMs: number): void {
  const { options, lease, demand, token } = state;
  const isBoundElsewhere = state.lent !== undefined && state.lent.to !== to && state.lent.untilMs > nowMs;
  // An honest grantor does not ask for a share for much longer than this node expects.
  const isFair = token !== undefined && token.promiseMs <= 2 * promiseMsFor(true, state.members, options);
  const lends = token !== undefined && isFair && hasShare(state, nowMs) && !isBoundElsewhere;
  const ask = { token: token?.token ?? 0, lends, ...demand.at(nowMs) };
  send(state, 'lease', to, ask, nowMs);
  state.pending = state.sequence;
  state.hadDemand = demand.isPresent(nowMs);
  state.nextAskAtMs = nowMs + (state.hadDemand ? options.renewMs : state.idleMs);
  // A node without demand gives up its lease, because the grantor counts on that.
  if (!isDemand(ask)) lease.giveUp();
  if (token && lends) {
    const untilMs = token.receivedAtMs + token.promiseMs;
    state.lent = {
      to,
      untilMs: Math.max(untilMs, state.lent?.to === to ? state.lent.untilMs : 0),
      lastRequest: state.sequence,
    };
  }
}

/** Reports to `choice` whether this node would be better off with its own share. */
function watchGrantor(state: HolderState, nowMs: number): void {
  const { options, choice, lease, demand, grantor, members } = state;
  const ms = Math.min(nowMs - state.judgedAtMs, options.renewMs);
  state.judgedAtMs = nowMs;
  if (choice.areTrusted || grantor === undefined || grantor === state.self || !demand.isReal || !hasShare(state, nowMs))
    return;
  const { bytesPerSecond, keepReads } = lease.at(nowMs);
  const isUseful = keepReads > 0 && bytesPerSecond >= budgetOf(state).bytesPerSecond / members / 2;
  choice.judge(grantor, { isUseful, ms, membersPerRead: Math.max(1, members / budgetOf(state).reads) }, nowMs);
}

function choose(state: HolderState, nowMs: number): void {
  const { choice, lease, demand } = state;
  const best = choice.best(nowMs);
  if (best === state.grantor) return;
  if (state.grantor !== undefined && state.lent?.to === state.grantor && state.lent.untilMs > nowMs) {
    // The old grantor may use the share until it answers.
    const { heldReads } = demand.at(nowMs);
    send(
      state,
      'withdraw',
      state.grantor,
      { ...noDemand, heldReads, lends: false, token: state.token?.token ?? 0 },
      nowMs,
    );
  }
  state.grantor = best;
  state.token = undefined;
  state.failures = 0;
  state.pending = undefined;
  lease.giveUp();
  state.nextAskAtMs = nowMs;
}

function fail(state: HolderState, request: number, nowMs: number): void {
  const { options, sent, choice } = state;
  const ask = sent.get(request);
  sent.delete(request);
  if (!ask || request !== state.pending) return;
  state.pending = undefined;
  state.failures += 1;
  state.nextAskAtMs = Math.max(nowMs, Math.min(state.nextAskAtMs, ask.sentAtMs + options.renewMs / 2));
  if (state.failures < options.failuresToLeave || ask.grantor === state.self) return;
  choice.leave(ask.grantor);
  state.nextProbeAtMs = nowMs + options.probeMs;
}

function takeAnswer(state: HolderState, request: number, given: BudgetAnswer, nowMs: number): void {
  const { options, sent, choice, lease, lent } = state;
  const answer = choice.areTrusted ? given : withinBudget(given, state.ownBudget);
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
  if (ask.kind === 'probe' || request !== state.pending) return;
  state.pending = undefined;
  state.failures = 0;
  const isFirst = state.token === undefined;
  state.token = { token: answer.token, receivedAtMs: nowMs, promiseMs: answer.promiseMs };
  state.idleMs = Math.max(options.renewMs, (answer.promiseMs - answer.leaseMs) / 3);
  state.grantedBudget = answer.budget;
  lease.take(answer, leaseEndMs);
  // The share is lent with the next request, because that needs a token.
  if (isFirst && hasShare(state, nowMs)) state.nextAskAtMs = nowMs;
}
