import { decodeBudgetAnswer, decodeBudgetAsk, encodeBudgetAnswer, encodeBudgetAsk } from '../protocol/origin-budget.ts';
import type { BudgetAnswer, BudgetAsk, OriginBudget } from '../protocol/origin-budget.ts';
import type { PeerId } from '../ports/network.ts';
import { protocolLimits } from '../protocol/protocol-limits.ts';
import { protocols } from '../protocol/protocol-names.ts';
import type { Role } from '../scheduler/fetch-events.ts';
import { SwarmError } from '../swarm-error.ts';
import { requestFrom } from '../membership/lookup.ts';
import { createBudgetGrantor } from './budget-grantor.ts';
import type { GrantorStatus } from './budget-grantor.ts';
import type { Allowance, BudgetHolderEvent, BudgetOptions } from './budget-events.ts';
import { createBudgetHolder } from './budget-holder.ts';
import type { HolderStatus } from './budget-holder.ts';
import { GRANTOR_TURN_MS, rankGrantors } from './grantor-choice.ts';
import type { MemberRoll } from './grantor-choice.ts';
import type { OriginBudgetDeps } from './origin-budget-keeper.ts';

/** This node's part in the exchange of leases: it asks for leases, and may grant them. Only used while there is a budget. */
export interface BudgetExchange {
  say(event: BudgetHolderEvent): void;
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

  const say = (event: BudgetHolderEvent): void => {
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
    if (peer === self) return say({ kind: 'answer', request, answer: answerFor(self, asked) });
    usedAtMs.set(peer, clock.now());
    const waiting = { signal, maxBytes: protocolLimits.maxBudgetBytes };
    requestFrom(deps, peer, protocols.originBudget, encodeBudgetAsk(asked), waiting)
      .then((bytes) => say({ kind: 'answer', request, answer: decodeBudgetAnswer(bytes) }))
      .catch((error: unknown) => {
        if (!signal.aborted) logger.debug('no lease of the origin budget', { grantor: peer, error: String(error) });
        say({ kind: 'failed', request });
      });
  };

  const turnNow = (): number => Math.floor(clock.wallMs() / GRANTOR_TURN_MS);
  const countMembers = (): void => {
    const count = roll.count(clock.now());
    grantor.setMembers(count);
    say({ kind: 'members', count });
  };
  const membersChanged = (): void => {
    const members = deps.members();
    for (const peer of usedAtMs.keys()) if (!members.includes(peer)) usedAtMs.delete(peer);
    roll.update(members, clock.now());
    countMembers();
    const seeders = [...deps.seeders(), ...(options.role === 'seeder' ? [self] : [])];
    grantorTurn = turnNow();
    const ranked = rankGrantors(self, { seeders, members: [self, ...members] }, grantorTurn);
    say({ kind: 'grantors', ranked, areTrusted: seeders.length > 0 });
  };
  const stopHandling = network.handle(
    protocols.originBudget,
    { maxRequestBytes: protocolLimits.maxBudgetBytes },
    async ({ peer, bytes }) => encodeBudgetAnswer(answerFor(peer, decodeBudgetAsk(bytes))),
  );
  return {
    say,
    membersChanged,
    setBudget(next) {
      grantor.setBudget(next);
      say({ kind: 'budget', budget: next });
    },
    tick() {
      const rollAtMs = roll.wakeAtMs();
      if (grantorTurn !== turnNow()) membersChanged();
      else if (rollAtMs !== undefined && rollAtMs <= clock.now()) countMembers();
      say({ kind: 'tick' });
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
