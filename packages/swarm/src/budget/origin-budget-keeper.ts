import type { PeerId } from '@quarry/content';
import { unlimitedAllowance } from '../scheduler/fetch-events.ts';
import type { OriginAllowance, Role } from '../scheduler/fetch-events.ts';
import { decodeBudgetAnswer, decodeBudgetAsk, encodeBudgetAnswer, encodeBudgetAsk } from '../protocol/origin-budget.ts';
import type { OriginBudget, BudgetAnswer, BudgetAsk } from '../protocol/origin-budget.ts';
import { SwarmError } from '../swarm-error.ts';
import type { BaseDeps } from '../scope.ts';
import { protocolLimits, protocols } from '../protocol/protocols.ts';
import { requestFrom } from '../membership/lookup.ts';
import { createBudgetGrantor } from './budget-grantor.ts';
import type { GrantorStatus } from './budget-grantor.ts';
import type { Allowance, BudgetOptions, BudgetHolderEvent } from './budget-events.ts';
import { createBudgetHolder } from './budget-holder.ts';
import type { HolderStatus } from './budget-holder.ts';
import { createMemberRoll, GRANTOR_TURN_MS, rankGrantors } from './grantor-choice.ts';
import type { MemberRoll } from './grantor-choice.ts';
import { createByteTakers } from './lease-bucket.ts';

export interface OriginBudgetDeps extends BaseDeps {
  readonly connect: (peer: PeerId, waiting: { readonly signal: AbortSignal }) => Promise<void>;
  /** Connected seeders that the operator's configuration names. */
  readonly seeders: () => readonly PeerId[];
  /** All members that are known to be there, without this node. */
  readonly members: () => readonly PeerId[];
  readonly onAllowance: (allowance: OriginAllowance) => void;
}

/**
 * This node's part of the origin budget: it holds a lease, may grant leases, and limits what is read over the store's
 * link. Without a limit it only counts.
 */
export interface OriginBudgetKeeper {
  start(): void;
  stop(): void;
  setBudget(budget: OriginBudget): void;
  /** Call this when members or connections have changed. */
  membersChanged(): void;
  memberSaidGoodbye(peer: PeerId): void;
  /** Sets the number of reads from the origin that this node wants, and that are running. */
  demand(wantsReads: number, heldReads: number): void;
  /** Whether bytes are paced at all. */
  readonly isLimited: boolean;
  /** How much a sender should pass to `take` at once. */
  readonly sliceBytes: number;
  /** Resolves when this number of bytes may be read over the store's link. Rejects with the signal's reason. */
  take(bytes: number, waiting: { readonly signal: AbortSignal; readonly onWait?: () => void }): Promise<void>;
  /** Bytes that this node read or sent over the store's link since it started, with or without a limit. */
  readonly egressBytes: number;
  /** Counts bytes that crossed the store's link without `take`, because there is no limit. */
  passed(bytes: number): void;
  /** Time of the last message about the budget to or from a peer. */
  lastUsedMs(peer: PeerId): number | undefined;
  status(): OriginBudgetStatus | undefined;
}

export interface OriginBudgetStatus extends HolderStatus {
  /** What this node grants to others. */
  readonly granting: GrantorStatus;
  /** Bytes that this node was allowed since it started. */
  readonly takenBytes: number;
}

/** A seeder that has sent nothing for this time counts as idle. */
const SENDING_MS = 250;

export function createOriginBudgetKeeper(
  deps: OriginBudgetDeps,
  options: { readonly role: Role; readonly budget: OriginBudget; readonly uses: BudgetOptions },
): OriginBudgetKeeper {
  const { clock } = deps;
  const isSeeder = options.role === 'seeder';
  const joinedAtMs = clock.now();
  const roll = createMemberRoll(deps.network.peerId);
  const takers = createByteTakers(clock);
  const usedAtMs = new Map<PeerId, number>();
  const stopping = new AbortController();
  let { budget } = options;
  let exchange: BudgetExchange | undefined;
  let isStarted = false;
  let unlimitedBytes = 0;
  let reads = { wantsReads: 0, heldReads: 0 };
  let sentAtMs = -Infinity;
  let isSending = false;
  let cancelWake = (): void => {};

  const allow = ({ bytesPerSecond, reads: allowedReads, keepReads, untilMs }: Allowance): void => {
    takers.allow({ bytesPerSecond, untilMs });
    deps.onAllowance({ bytesPerSecond, reads: allowedReads, keepReads });
  };
  const reportSending = (): void => {
    const nowMs = clock.now();
    if (takers.waiting > 0 && isSeeder) sentAtMs = nowMs;
    const sends = nowMs - sentAtMs < SENDING_MS;
    if (sends === isSending) return;
    isSending = sends;
    exchange?.dispatch({ kind: 'demand', ...reads, sends });
  };
  const wakeLater = (): void => {
    cancelWake();
    if (!exchange) return;
    const sendingUntilMs = isSending && takers.waiting === 0 ? sentAtMs + SENDING_MS : Infinity;
    const wakeMs = Math.min(exchange.wakeAtMs(), takers.wakeAtMs(), sendingUntilMs);
    // At least 1 ms: a timer may fire slightly early, and would be set again forever.
    cancelWake = clock.after(Math.max(1, wakeMs - clock.now()), () => {
      takers.release();
      reportSending();
      exchange?.tick();
    });
  };
  const begin = (): void => {
    exchange = createBudgetExchange(
      { ...deps, roll, usedAtMs, allow, onEvent: wakeLater, signal: stopping.signal },
      { ...options, budget, joinedAtMs },
    );
    allow({ bytesPerSecond: 0, reads: 0, keepReads: 0, untilMs: clock.now() });
    exchange.membersChanged();
    exchange.dispatch({ kind: 'demand', ...reads, sends: isSending });
  };
  const end = (): void => {
    exchange?.stop();
    exchange = undefined;
    cancelWake();
    allow({ ...unlimitedAllowance, untilMs: Infinity });
  };

  return {
    start() {
      isStarted = true;
      if (isLimit(budget)) begin();
    },
    stop() {
      stopping.abort(new SwarmError('SWARM_CLOSED', 'the swarm is closed'));
      cancelWake();
      exchange?.stop();
    },
    setBudget(next) {
      budget = next;
      if (!isStarted) return;
      if (!isLimit(budget)) {
        if (exchange) end();
      } else if (exchange) exchange.setBudget(budget);
      else begin();
    },
    membersChanged: () => exchange?.membersChanged(),
    memberSaidGoodbye: (peer) => roll.saidGoodbye(peer, clock.now()),
    demand(wantsReads, heldReads) {
      reads = { wantsReads, heldReads };
      exchange?.dispatch({ kind: 'demand', ...reads, sends: isSending });
    },
    get isLimited() {
      return exchange !== undefined;
    },
    get sliceBytes() {
      return takers.sliceBytes;
    },
    async take(bytes, waiting) {
      if (!exchange) {
        unlimitedBytes += bytes;
        return;
      }
      const taken = takers.take(bytes, waiting);
      if (isSeeder) sentAtMs = clock.now();
      reportSending();
      takers.release();
      wakeLater();
      await taken;
    },
    get egressBytes() {
      return takers.releasedBytes + unlimitedBytes;
    },
    passed(bytes) {
      unlimitedBytes += bytes;
    },
    lastUsedMs: (peer) => usedAtMs.get(peer),
    status: () => exchange && { ...exchange.status(clock.now()), takenBytes: takers.releasedBytes },
  };
}

function isLimit({ bytesPerSecond, reads }: OriginBudget): boolean {
  return bytesPerSecond < Infinity || reads < Infinity;
}

/** Requests leases for this node, and may grant leases to others. Exists only while there is a budget. */
export interface BudgetExchange {
  dispatch(event: BudgetHolderEvent): void;
  setBudget(budget: OriginBudget): void;
  membersChanged(): void;
  /** Call it at `wakeAtMs`. */
  tick(): void;
  wakeAtMs(): number;
  status(nowMs: number): HolderStatus & { readonly granting: GrantorStatus };
  stop(): void;
}

export interface BudgetExchangeDeps extends OriginBudgetDeps {
  readonly roll: MemberRoll;
  /** When this node last exchanged a message about the budget with each peer. */
  readonly usedAtMs: Map<PeerId, number>;
  readonly allow: (allowance: Allowance) => void;
  /** Called after each event, because `wakeAtMs` may have changed. */
  readonly onEvent: () => void;
  /** Aborts when the swarm closes. */
  readonly signal: AbortSignal;
}

export function createBudgetExchange(
  deps: BudgetExchangeDeps,
  options: {
    readonly role: Role;
    readonly budget: OriginBudget;
    readonly uses: BudgetOptions;
    readonly joinedAtMs: number;
  },
): BudgetExchange {
  const { network, clock, logger, roll, usedAtMs, signal } = deps;
  const self = network.peerId;
  const { budget, joinedAtMs } = options;
  const nowMs = clock.now();
  const holder = createBudgetHolder(
    // `joinedAtMs`: when this node joined, not when its budget was set. Other members count from then.
    { self, budget, nowMs, joinedAtMs, firstSequence: Math.floor(clock.wallMs()) * 1000 },
    options.uses,
  );
  const firstToken = 1 + Math.floor(deps.random.next() * 2 ** 52);
  const grantor = createBudgetGrantor({ budget, nowMs, firstToken }, options.uses);
  let grantorTurn = 0;
  let isStopped = false;

  const dispatch = (event: BudgetHolderEvent): void => {
    if (isStopped || signal.aborted) return;
    for (const action of holder.handle(event, clock.now())) {
      if (action.kind === 'allow') deps.allow(action);
      else ask(action.grantor, action.request, action.ask);
    }
    deps.onEvent();
  };
  const isSeeder = (peer: PeerId): boolean =>
    peer === self ? options.role === 'seeder' : deps.seeders().includes(peer);
  const answerFor = (peer: PeerId, asked: BudgetAsk): BudgetAnswer => {
    if (!roll.has(peer))
      throw new SwarmError('SWARM_REFUSED', 'only hosts of the cluster get a share of the origin budget');
    // Half of the budget is for seeders that send. Any other peer gets what one reader gets.
    const isReader = asked.sends && !isSeeder(peer);
    const claim = isReader ? { ...asked, sends: false, wantsReads: Math.max(1, asked.wantsReads) } : asked;
    usedAtMs.set(peer, clock.now());
    const answer = grantor.answer(peer, claim, clock.now());
    if (!answer) throw new SwarmError('SWARM_REFUSED', 'the request is outdated');
    return answer;
  };
  const ask = (peer: PeerId, request: number, asked: BudgetAsk): void => {
    if (peer === self) return dispatch({ kind: 'answer', request, answer: answerFor(self, asked) });
    usedAtMs.set(peer, clock.now());
    const waiting = { signal, maxBytes: protocolLimits.maxBudgetBytes };
    requestFrom(deps, peer, protocols.originBudget, encodeBudgetAsk(asked), waiting)
      .then((bytes) => dispatch({ kind: 'answer', request, answer: decodeBudgetAnswer(bytes) }))
      .catch((error: unknown) => {
        if (!signal.aborted) logger.debug('no lease of the origin budget', { grantor: peer, error: String(error) });
        dispatch({ kind: 'failed', request });
      });
  };

  const turnNow = (): number => Math.floor(clock.wallMs() / GRANTOR_TURN_MS);
  const countMembers = (): void => {
    const count = roll.count(clock.now());
    grantor.setMembers(count);
    dispatch({ kind: 'members', count });
  };
  const membersChanged = (): void => {
    const members = deps.members();
    for (const peer of usedAtMs.keys()) if (!members.includes(peer)) usedAtMs.delete(peer);
    roll.update(members, clock.now());
    countMembers();
    const seeders = [...deps.seeders(), ...(options.role === 'seeder' ? [self] : [])];
    grantorTurn = turnNow();
    const ranked = rankGrantors(self, { seeders, members: [self, ...members] }, grantorTurn);
    dispatch({ kind: 'grantors', ranked, areTrusted: seeders.length > 0 });
  };
  const stopHandling = network.handle(
    protocols.originBudget,
    { maxRequestBytes: protocolLimits.maxBudgetBytes },
    async ({ peer, bytes }) => encodeBudgetAnswer(answerFor(peer, decodeBudgetAsk(bytes))),
  );
  return {
    dispatch,
    membersChanged,
    setBudget(next) {
      grantor.setBudget(next);
      dispatch({ kind: 'budget', budget: next });
    },
    tick() {
      const rollAtMs = roll.wakeAtMs();
      if (grantorTurn !== turnNow()) membersChanged();
      else if (rollAtMs !== undefined && rollAtMs <= clock.now()) countMembers();
      dispatch({ kind: 'tick' });
    },
    wakeAtMs() {
      const turnMs = clock.now() + GRANTOR_TURN_MS - (clock.wallMs() % GRANTOR_TURN_MS);
      return Math.min(holder.wakeAtMs(), roll.wakeAtMs() ?? Infinity, turnMs);
    },
    status: (atMs) => ({ ...holder.status(atMs), granting: grantor.status(atMs) }),
    stop() {
      isStopped = true;
      stopHandling();
    },
  };
}
