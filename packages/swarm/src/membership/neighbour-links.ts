import type { PeerId } from '@quarry/content';
import type { Waiting } from '@quarry/runtime';
import type { MemberHint } from '../protocol/member-messages.ts';
import { protocolLimits } from '../protocol/protocols.ts';
import type { Role } from '../scheduler/fetch-events.ts';
import type { BaseDeps, Scope } from '../scope.ts';
import type { MemberTable, BelievedMembers } from './member-table.ts';
import { neighboursOf, dialsFirst } from './neighbours.ts';
import type { Neighbour } from './neighbours.ts';

/** Keeps this node connected to its neighbours, and closes connections that it does not need. */
export interface NeighbourLinks {
  /** Dials missing neighbours. Called when members were added. */
  dialMissing(): void;
  /** Also closes idle connections, and tries unreachable nodes again. Call it about every second. */
  check(): void;
  /** Addresses of members that this node may not know yet. */
  addHints(hints: readonly MemberHint[]): void;
  connected(peer: PeerId): void;
  disconnected(peer: PeerId): void;
  isNeighbour(peer: PeerId): boolean;
  /** Connects to a member. Rejects like Network.dial. */
  connect(peer: PeerId, options?: Waiting): Promise<void>;
}

export interface NeighbourLinksOptions {
  readonly targetDegree: number;
  readonly maxZoneMates: number;
  readonly excessIdleMs: number;
  readonly formerIdleMs: number;
}

/** A node that could not be dialled this many times in a row is replaced by other neighbours. */
const MAX_DIAL_FAILURES = 3;
/** Time after which an unreachable node is dialled again, unless it connects before. */
const UNREACHABLE_MS = 600_000;
const DIAL_PLAN: DialPlanOptions = { concurrentDials: 8, yieldMs: 2000, firstPauseMs: 1000, maxPauseMs: 60_000 };

export function createNeighbourLinks(
  self: Neighbour,
  deps: Scope & {
    readonly table: MemberTable;
    readonly members: BelievedMembers;
    /** Connected peers that have sent their record. */
    readonly ready: ReadonlyMap<PeerId, Role>;
    /** When data was last exchanged with a peer. */
    readonly lastUsedMs: (peer: PeerId) => number | undefined;
    /** A member could not be dialled. */
    readonly onUnreachable: (peer: PeerId) => void;
    /** False while this node is about to receive a list of members. Its neighbours may be others then. */
    readonly mayDial: () => boolean;
  },
  options: NeighbourLinksOptions,
): NeighbourLinks {
  const { network, clock, logger, table, members, ready, closing: signal } = deps;
  const roleOf = (peer: PeerId): Role | undefined => members.find(peer)?.record.role;
  const plan = createDialPlan(self, DIAL_PLAN);
  const own = createOwnConnections(deps, options);
  /** Addresses of members that have not announced themselves yet. */
  const hints = new Map<PeerId, readonly string[]>();
  /** Nodes that cannot be dialled, and until when other neighbours replace them. */
  const unreachableUntilMs = new Map<PeerId, number>();
  let neighbours: ReadonlySet<PeerId> = new Set();
  let neighboursVersion = -1;

  const refreshNeighbours = (): void => {
    if (neighboursVersion === table.version) return;
    neighboursVersion = table.version;
    const reachable = members
      .all()
      .map(({ record }) => record)
      .filter(({ peer }) => !unreachableUntilMs.has(peer));
    neighbours = new Set(neighboursOf(self, reachable, options));
  };
  const markReachable = (peer: PeerId): void => {
    if (unreachableUntilMs.delete(peer)) neighboursVersion = -1;
  };
  const dial = (peer: PeerId, addresses: readonly string[]): void => {
    own.dial('neighbour', peer, addresses, { signal }).then(
      () => void plan.ended(peer, true, clock.now()),
      (error: unknown) => {
        const failures = plan.ended(peer, false, clock.now());
        if (failures >= MAX_DIAL_FAILURES && roleOf(peer) === 'node') {
          unreachableUntilMs.set(peer, clock.now() + UNREACHABLE_MS);
          neighboursVersion = -1;
        }
        deps.onUnreachable(peer);
        if (!signal.aborted) logger.debug('cannot reach a member', { peer, error: String(error) });
      },
    );
  };
  /** Closes connections that are left from hints, from `connect`, and from former neighbours. */
  const hangUpExcess = (): void => {
    // With few connections each one is useful, because some of the neighbours may not exist any more.
    if (self.role === 'seeder' || ready.size <= options.targetDegree) return;
    refreshNeighbours();
    own.hangUpIdle([...ready.keys()].filter((peer) => !neighbours.has(peer) && roleOf(peer) === 'node'));
  };
  const dialMissing = (): void => {
    if (signal.aborted || !deps.mayDial()) return;
    const connected = new Set(network.peers());
    refreshNeighbours();
    const missing = [...neighbours].flatMap((peer) => {
      const role = roleOf(peer);
      return role && !connected.has(peer) ? [{ peer, role }] : [];
    });
    // Hints help until enough members have announced themselves.
    if (self.role === 'node' && connected.size < options.targetDegree) {
      for (const peer of hints.keys()) {
        if (connected.has(peer) || table.find(peer)) hints.delete(peer);
        else if (missing.length + connected.size < options.targetDegree) missing.push({ peer, role: 'node' });
      }
    } else hints.clear();
    for (const peer of plan.next(missing, clock.now())) {
      dial(peer, table.find(peer)?.record.addresses ?? hints.get(peer) ?? []);
      hints.delete(peer);
    }
  };

  return {
    dialMissing,
    check() {
      for (const [peer, untilMs] of unreachableUntilMs) if (untilMs <= clock.now()) markReachable(peer);
      dialMissing();
      hangUpExcess();
    },
    addHints(added) {
      for (const { peer, addresses } of added) {
        if (peer !== self.peer && hints.size < protocolLimits.maxHints) hints.set(peer, addresses);
      }
    },
    connected: markReachable,
    disconnected: own.forget,
    isNeighbour(peer) {
      refreshNeighbours();
      return neighbours.has(peer);
    },
    connect: (peer, waiting = {}) => own.dial('request', peer, table.find(peer)?.record.addresses ?? [], waiting),
  };
}

/** The connections that this node dialled. Only it closes them, because it would dial again if the other side did. */
function createOwnConnections(
  { network, clock, lastUsedMs }: BaseDeps & { readonly lastUsedMs: (peer: PeerId) => number | undefined },
  options: NeighbourLinksOptions,
) {
  type Purpose = 'request' | 'neighbour';
  const purposes = new Map<PeerId, Purpose>();
  const idle = {
    request: createExcess({ idleMs: options.excessIdleMs }),
    neighbour: createExcess({ idleMs: options.formerIdleMs }),
  };
  const forget = (peer: PeerId): void => {
    if (!network.peers().includes(peer)) purposes.delete(peer);
  };
  return {
    forget,
    async dial(purpose: Purpose, peer: PeerId, addresses: readonly string[], waiting: Waiting): Promise<void> {
      if (purposes.get(peer) !== 'request') purposes.set(peer, purpose);
      try {
        await network.dial(peer, addresses, waiting);
      } catch (error) {
        forget(peer);
        throw error;
      }
    },
    hangUpIdle(unneeded: readonly PeerId[]): void {
      for (const [purpose, excess] of Object.entries(idle)) {
        const peers = unneeded.filter((peer) => purposes.get(peer) === purpose);
        for (const peer of excess.next(peers, clock.now(), lastUsedMs)) network.hangUp(peer);
      }
    },
  };
}

/**
 * Decides which missing neighbours to dial now. Limits simultaneous dials, and waits longer after each failure. Pure.
 */
export interface DialPlan {
  /** `missing`: neighbours without a connection. Returns the peers to dial now. */
  next(missing: readonly Neighbour[], nowMs: number): PeerId[];
  /** Returns the number of failures in a row. */
  ended(peer: PeerId, succeeded: boolean, nowMs: number): number;
}

export interface DialPlanOptions {
  readonly concurrentDials: number;
  /** Time that the second of two nodes waits for the first one to dial. */
  readonly yieldMs: number;
  readonly firstPauseMs: number;
  readonly maxPauseMs: number;
}

interface Attempt {
  failures: number;
  notBeforeMs: number;
}

export function createDialPlan(self: Neighbour, options: DialPlanOptions): DialPlan {
  const attempts = new Map<PeerId, Attempt>();
  const dialling = new Set<PeerId>();
  return {
    next(missing, nowMs) {
      const wanted = new Set(missing.map((neighbour) => neighbour.peer));
      for (const peer of attempts.keys()) if (!wanted.has(peer) && !dialling.has(peer)) attempts.delete(peer);
      const chosen: PeerId[] = [];
      for (const neighbour of missing) {
        const { peer } = neighbour;
        let attempt = attempts.get(peer);
        if (!attempt) {
          attempt = { failures: 0, notBeforeMs: nowMs + (dialsFirst(self, neighbour) ? 0 : options.yieldMs) };
          attempts.set(peer, attempt);
        }
        if (dialling.size >= options.concurrentDials || dialling.has(peer) || attempt.notBeforeMs > nowMs) continue;
        dialling.add(peer);
        chosen.push(peer);
      }
      return chosen;
    },
    ended(peer, succeeded, nowMs) {
      dialling.delete(peer);
      const attempt = attempts.get(peer);
      if (!attempt) return 0;
      attempt.failures = succeeded ? 0 : attempt.failures + 1;
      const pauseMs = Math.min(options.maxPauseMs, options.firstPauseMs * 2 ** Math.max(0, attempt.failures - 1));
      attempt.notBeforeMs = nowMs + pauseMs;
      return attempt.failures;
    },
  };
}

/** Finds idle connections that the neighbour graph does not need. Pure. */
export interface Excess {
  /**
   * `others`: connected nodes that are no neighbours. Returns those that were in this list, and unused, for `idleMs`.
   */
  next(others: readonly PeerId[], nowMs: number, lastUsedMs: (peer: PeerId) => number | undefined): PeerId[];
}

export function createExcess(options: { readonly idleMs: number }): Excess {
  let sinceMs = new Map<PeerId, number>();
  return {
    next(others, nowMs, lastUsedMs) {
      // The time starts again for a node that was not in the last list. So a node that was dialled for a piece can
      // deliver it.
      sinceMs = new Map(others.map((peer) => [peer, sinceMs.get(peer) ?? nowMs]));
      return others.filter((peer) => {
        const idleSinceMs = Math.max(sinceMs.get(peer) ?? nowMs, lastUsedMs(peer) ?? -Infinity);
        return nowMs - idleSinceMs >= options.idleMs;
      });
    },
  };
}
