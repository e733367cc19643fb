import type { Clock, Logger, Random } from '@quarry/runtime';
import { unlimitedAllowance } from '../scheduler/fetch-events.ts';
import type { OriginAllowance, Role } from '../scheduler/fetch-events.ts';
import type { OriginBudget } from '../protocol/origin-budget.ts';
import type { Network, PeerId } from '../ports/network.ts';
import { SwarmError } from '../swarm-error.ts';
import type { GrantorStatus } from './budget-grantor.ts';
import type { Allowance, BudgetOptions } from './budget-events.ts';
import type { HolderStatus } from './budget-holder.ts';
import { createMemberRoll } from './grantor-choice.ts';
import { createByteTakers } from './purse.ts';
import { createBudgetExchange } from './budget-exchange.ts';
import type { BudgetExchange } from './budget-exchange.ts';

export interface OriginBudgetDeps {
  readonly network: Network;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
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
  /** Of this node's reads from the origin. */
  demand(wantsReads: number, heldReads: number): void;
  /** Whether bytes are paced at all. */
  readonly isLimited: boolean;
  /** Resolves when this number of bytes may be read over the store's link. Rejects with the signal's reason. */
  take(bytes: number, waiting: { readonly signal: AbortSignal; readonly onWait?: () => void }): Promise<void>;
  /** Bytes that crossed the store's link for this node or by it, whether there was a limit or not, since it started. */
  readonly egressBytes: number;
  /** Of bytes that cross it while there is no limit, by who did not ask. */
  passed(bytes: number): void;
  /** When it last spoke with a peer: its connection is in use. */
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
    exchange?.say({ kind: 'demand', ...reads, sends });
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
    exchange.say({ kind: 'demand', ...reads, sends: isSending });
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
      exchange?.say({ kind: 'demand', ...reads, sends: isSending });
    },
    get isLimited() {
      return exchange !== undefined;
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
