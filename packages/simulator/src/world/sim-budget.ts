import type { PeerId } from '@quarry/content';
import {
  createBudgetGrantor,
  createBudgetHolder,
  createMemberRoll,
  createLeaseBucket,
  rankGrantors,
} from '@quarry/swarm/scheduler';
import type {
  BudgetAnswer,
  BudgetAsk,
  BudgetGrantor,
  BudgetHolder,
  BudgetHolderEvent,
  MemberRoll,
  OriginAllowance,
  OriginBudget,
  LeaseBucket,
} from '@quarry/swarm/scheduler';
import { endpointOf, peerOf } from './sim-node.ts';
import type { World } from './world.ts';

/** A member's part of the origin budget. */
export interface SimBudget {
  /** Whether there is a limit. */
  readonly isLimited: boolean;
  /**
   * Calls `taken` when this number of bytes may be transferred, and `stillWaits` every second until then. Returns a
   * function that cancels the request.
   */
  take(bytes: number, taken: () => void, stillWaits?: () => void): () => void;
  /** The reads from Glance of this host. */
  demand(wantsReads: number, heldReads: number): void;
  /** Members or connections have changed. `goodbyes`: members that announced that they leave. */
  membersChanged(goodbyes?: readonly PeerId[]): void;
  /** Answers a request for a lease. Undefined: refused. */
  answer(peer: PeerId, ask: BudgetAsk, nowMs: number): BudgetAnswer | undefined;
  /** Simulates the time before the storm, when `nowMs` is negative. */
  settle(nowMs: number): void;
  /** Does what was due during a stall. */
  resume(): void;
  die(): void;
}

/** Without a limit no host waits, and no messages are sent. */
export const unlimitedBudget: SimBudget = {
  isLimited: false,
  take(_bytes, taken) {
    taken();
    return () => {};
  },
  demand() {},
  membersChanged() {},
  answer: () => undefined,
  settle() {},
  resume() {},
  die() {},
};

interface Owner {
  readonly endpoint: number;
  readonly isSeeder: boolean;
  /** Time for which it neither lends nor uses its own share. */
  readonly joinMs: number;
  readonly onAllowance: (allowance: OriginAllowance) => void;
}

/** As in the daemon: a seeder that sent nothing for this time has stopped sending. */
const SENDING_MS = 250;
/** Interval at which waiting requests report that they are alive. */
const WAIT_REPORT_MS = 1000;

export function createSimBudget(world: World, owner: Owner): SimBudget {
  const { budgetBytesPerSecond: bytesPerSecond, budgetReads: reads } = world.storm.origin;
  if (bytesPerSecond === Infinity && reads === Infinity) return unlimitedBudget;
  return new LimitedSimBudget(world, owner, { bytesPerSecond, reads });
}

/** Uses the daemon's state machines with simulated messages and time. */
class LimitedSimBudget implements SimBudget {
  readonly isLimited = true;
  readonly #world: World;
  readonly #owner: Owner;
  readonly #self: PeerId;
  readonly #holder: BudgetHolder;
  readonly #grantor: BudgetGrantor;
  readonly #roll: MemberRoll;
  readonly #bucket: LeaseBucket;
  readonly #takers = new Map<number, () => void>();
  #lastTaker = 0;
  #reads = { wantsReads: 0, heldReads: 0 };
  #sentAtMs = -Infinity;
  #isSending = false;
  #isAlive = true;
  #settlingMs: number | undefined;
  #timer: number | undefined;

  constructor(world: World, owner: Owner, budget: OriginBudget) {
    const { endpoint, joinMs } = owner;
    this.#world = world;
    this.#owner = owner;
    this.#self = peerOf(endpoint);
    const nowMs = joinMs === 0 ? world.queue.nowMs - SETTLED_MS : world.queue.nowMs;
    // Sequence numbers grow over restarts, as with dates in the daemon.
    const firstSequence = Math.floor(nowMs + SETTLED_MS) * 1000;
    const firstToken = 1 + Math.floor(world.random.next() * 2 ** 40);
    this.#holder = createBudgetHolder({ self: this.#self, budget, nowMs, firstSequence }, { joinMs });
    this.#grantor = createBudgetGrantor({ budget, nowMs, firstToken });
    this.#roll = createMemberRoll(this.#self);
    this.#bucket = createLeaseBucket(nowMs);
    owner.onAllowance({ bytesPerSecond: 0, reads: 0, keepReads: 0 });
  }

  get #nowMs(): number {
    return this.#settlingMs ?? this.#world.queue.nowMs;
  }

  take(bytes: number, taken: () => void, stillWaits?: () => void): () => void {
    const { queue } = this.#world;
    const id = (this.#lastTaker += 1);
    let timer: number | undefined;
    const reportLater = (): void => {
      timer = queue.at(queue.nowMs + WAIT_REPORT_MS, () => {
        reportLater();
        stillWaits?.();
      });
    };
    if (stillWaits) reportLater();
    this.#takers.set(id, () => {
      queue.cancel(timer);
      taken();
    });
    this.#bucket.take(id, bytes, this.#nowMs);
    if (this.#owner.isSeeder) this.#sentAtMs = this.#nowMs;
    this.#reportDemand();
    this.#release();
    this.#wakeLater();
    return () => {
      queue.cancel(timer);
      if (this.#takers.delete(id)) this.#bucket.cancel(id, this.#nowMs);
    };
  }

  demand(wantsReads: number, heldReads: number): void {
    this.#reads = { wantsReads, heldReads };
    this.#handle({ kind: 'demand', ...this.#reads, sends: this.#isSending });
  }

  membersChanged(goodbyes: readonly PeerId[] = []): void {
    const { endpoint, isSeeder } = this.#owner;
    const { members, seeders } = peersKnownTo(this.#world, endpoint);
    for (const peer of goodbyes) this.#roll.saidGoodbye(peer, this.#nowMs);
    this.#roll.update(members, this.#nowMs);
    this.#updateMembers();
    const trusted = isSeeder ? [...seeders, this.#self] : seeders;
    const ranked = rankGrantors(this.#self, { seeders: trusted, members: [this.#self, ...members] });
    this.#handle({ kind: 'grantors', ranked, areTrusted: trusted.length > 0 });
  }

  answer(peer: PeerId, ask: BudgetAsk, nowMs: number): BudgetAnswer | undefined {
    return this.#isAlive ? this.#grantor.answer(peer, ask, nowMs) : undefined;
  }

  settle(nowMs: number): void {
    this.#settlingMs = nowMs;
    if (nowMs === -SETTLED_MS) this.membersChanged();
    else this.#handle({ kind: 'tick' });
    this.#settlingMs = undefined;
    this.#wakeLater();
  }

  resume(): void {
    this.#work();
  }

  die(): void {
    this.#isAlive = false;
    this.#takers.clear();
    this.#world.queue.cancel(this.#timer);
    this.#world.invariants.leased(this.#nowMs, this.#owner.endpoint, 0, 0);
  }

  #handle(event: BudgetHolderEvent): void {
    if (!this.#isAlive) return;
    for (const action of this.#holder.handle(event, this.#nowMs)) {
      if (action.kind === 'ask') {
        this.#ask(action.grantor, action.request, action.ask);
        continue;
      }
      const { bytesPerSecond, reads, keepReads, untilMs } = action;
      this.#world.invariants.leased(this.#nowMs, this.#owner.endpoint, bytesPerSecond, untilMs);
      this.#bucket.allow({ bytesPerSecond, untilMs }, this.#nowMs);
      this.#release();
      this.#owner.onAllowance({ bytesPerSecond, reads, keepReads });
    }
    this.#wakeLater();
  }

  #ask(grantor: PeerId, request: number, ask: BudgetAsk): void {
    const { wire, queue } = this.#world;
    const { endpoint } = this.#owner;
    const to = endpointOf(grantor);
    const answered = (answer: BudgetAnswer | undefined): void =>
      this.#handle(answer ? { kind: 'answer', request, answer } : { kind: 'failed', request });
    if (to === endpoint) return answered(this.answer(this.#self, ask, this.#nowMs));
    const there = budgetAt(this.#world, endpoint, to);
    // Messages before the storm take no time.
    if (this.#settlingMs !== undefined) return answered(there?.answer(this.#self, ask, this.#settlingMs));
    if (!there && !wire.isDead(to)) {
      queue.at(queue.nowMs, () => answered(undefined)); // Banned peers are not dialled.
      return;
    }
    wire.send(endpoint, to, () => {
      const answer = budgetAt(this.#world, endpoint, to)?.answer(this.#self, ask, queue.nowMs);
      wire.send(to, endpoint, () => answered(answer));
    });
  }

  #release(): void {
    for (const id of this.#bucket.release(this.#nowMs)) {
      const taken = this.#takers.get(id);
      this.#takers.delete(id);
      taken?.();
    }
  }

  #reportDemand(): void {
    const nowMs = this.#nowMs;
    if (this.#bucket.waiting > 0 && this.#owner.isSeeder) this.#sentAtMs = nowMs;
    const sends = nowMs - this.#sentAtMs < SENDING_MS;
    if (sends === this.#isSending) return;
    this.#isSending = sends;
    this.#handle({ kind: 'demand', ...this.#reads, sends });
  }

  #updateMembers(): void {
    const count = this.#roll.count(this.#nowMs);
    this.#grantor.setMembers(count);
    this.#handle({ kind: 'members', count });
  }

  #work(): void {
    if (!this.#isAlive || this.#world.wire.isStalled(this.#owner.endpoint)) return;
    this.#release();
    this.#reportDemand();
    if ((this.#roll.wakeAtMs() ?? Infinity) <= this.#nowMs) this.#updateMembers();
    this.#handle({ kind: 'tick' });
  }

  #wakeLater(): void {
    if (!this.#isAlive || this.#settlingMs !== undefined) return;
    const { queue } = this.#world;
    queue.cancel(this.#timer);
    const sendingUntilMs = this.#isSending && this.#bucket.waiting === 0 ? this.#sentAtMs + SENDING_MS : Infinity;
    const wakeMs = Math.min(
      this.#holder.wakeAtMs(),
      this.#bucket.wakeAtMs(),
      this.#roll.wakeAtMs() ?? Infinity,
      sendingUntilMs,
    );
    this.#timer = wakeMs === Infinity ? undefined : queue.at(Math.max(wakeMs, queue.nowMs + 1), () => this.#work());
  }
}

/** The living hosts and seeders without this one, and the connected seeders among them. */
function peersKnownTo(
  world: World,
  endpoint: number,
): { readonly members: readonly PeerId[]; readonly seeders: readonly PeerId[] } {
  const { nodes } = world;
  const others = [...nodes, ...world.seeders].filter((one) => one.isAlive && one.endpoint !== endpoint);
  const connections = nodes[endpoint]?.connections;
  const seeders = others.filter((one) => one.endpoint >= nodes.length && connections?.has(one.endpoint) !== false);
  return { members: others.map(({ peer }) => peer), seeders: seeders.map(({ peer }) => peer) };
}

/** The budget of the endpoint that receives a request. Undefined if it is dead, or if one has banned the other. */
function budgetAt(world: World, from: number, to: number): SimBudget | undefined {
  const [asker, there] = [world.nodes[from], world.nodes[to]];
  if (asker?.banned.has(to) === true || there?.banned.has(from) === true) return undefined;
  const one = there ?? world.seeders.find(({ endpoint }) => endpoint === to);
  return one?.isAlive === true ? one.budget : undefined;
}

/** Informs all budgets that members joined or left. */
export function updateMembers(world: World, goodbyes: readonly PeerId[] = []): void {
  for (const one of [...world.nodes, ...world.seeders]) if (one.isAlive) one.budget.membersChanged(goodbyes);
}

/**
 * Time before the storm at which the hosts meet. One second is enough for requests. The rest is for grantors, which
 * wait until earlier leases have expired.
 */
export const SETTLED_MS = 5000;
const SETTLE_STEP_MS = 100;

/** Lets the budgets of all initial members settle before the storm. */
export function settleBudgets(world: World): void {
  const budgets = [...world.nodes, ...world.seeders].map(({ budget }) => budget);
  if (!budgets.some(({ isLimited }) => isLimited)) return;
  for (let nowMs = -SETTLED_MS; nowMs < 0; nowMs += SETTLE_STEP_MS) for (const budget of budgets) budget.settle(nowMs);
}
