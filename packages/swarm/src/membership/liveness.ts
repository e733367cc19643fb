import type { PeerId } from '@quarry/content';
import type { GossipVerdict } from '../ports/network.ts';
import { encodeMemberRecord, decodeSuspicion, encodeSuspicion } from '../protocol/member-messages.ts';
import type { MemberRecord, Suspicion } from '../protocol/member-messages.ts';
import { protocolLimits, topics } from '../protocol/protocols.ts';
import type { Role } from '../scheduler/fetch-events.ts';
import { createRequestLimit } from '../peer-limits.ts';
import { subscribeTo } from '../protocol/message.ts';
import type { Scope } from '../scope.ts';
import { repeatLessOften } from './trickle.ts';
import type { Repeater, TrickleBounds } from './trickle.ts';
import type { MemberTable } from './member-table.ts';

/** Announces this node to the cluster: its role, zone, host name and addresses. */
export interface SelfAnnouncer {
  /** The current record. Each one has a higher sequence number. */
  record(): MemberRecord;
  start(): void;
  /** Announces that this node leaves. */
  leave(): Promise<void>;
  /** A member does not know this node yet, so the next announcements come at the shortest interval. */
  newcomer(): void;
  /** Announces this node after one second, but at most every five seconds. */
  announceSoon(): void;
  /** Sequence number of the last announcement to the whole cluster. */
  readonly announcedSequence: number;
  /** The shortest interval between announcements with the current number of members. */
  readonly minIntervalMs: number;
}

/** Interval between announcements while new nodes join. */
export const ANNOUNCE_MS = 10_000;
/** The interval per known node, if that is longer. So a node receives about three announcements per second. */
const ANNOUNCE_MS_PER_MEMBER = 300;
const MAX_ANNOUNCE_MS = 600_000;
/** A peer that has just connected takes part in the gossip after this time. */
const SOON_MS = 1000;
const SOON_AGAIN_MS = 5000;
/**
 * Factor by which the interval grows while no node joins. Large, because a new node asks one member for all others, and
 * repeated announcements are only for nodes that missed the first one.
 */
const GROWTH = 4;

export function createSelfAnnouncer(
  deps: Scope & { readonly members: () => number },
  options: { readonly role: Role; readonly zone: string; readonly host: string },
): SelfAnnouncer {
  const { network, clock, logger } = deps;
  // Begins with the date, so that it is higher after a restart. If the clock was set back, other nodes ignore this one
  // until they have forgotten it.
  let sequence = Math.floor(clock.wallMs()) * 1000;
  let announcedSequence = 0;
  let soonAtMs = -Infinity;
  let cancelSoon: (() => void) | undefined;
  let repeater: Repeater | undefined;

  const bounds = (): TrickleBounds => {
    const minMs = Math.max(ANNOUNCE_MS, deps.members() * ANNOUNCE_MS_PER_MEMBER);
    return { minMs: Math.min(minMs, protocolLimits.maxTtlMs / 3), maxMs: MAX_ANNOUNCE_MS, growth: GROWTH };
  };
  const record = (ttlMs: number): MemberRecord => ({
    peer: network.peerId,
    role: options.role,
    zone: options.zone,
    host: options.host,
    addresses: network.addresses().slice(0, protocolLimits.maxAddresses),
    sequence: (sequence += 1),
    sentAtMs: Math.floor(clock.wallMs()),
    ttlMs,
  });
  const validForMs = (): number =>
    Math.min(protocolLimits.maxTtlMs, Math.ceil(repeater?.validForMs ?? 3 * bounds().minMs));
  const publish = async (ttlMs: number): Promise<void> => {
    const announced = record(ttlMs);
    announcedSequence = announced.sequence;
    await network.publish(topics.members, encodeMemberRecord(announced)).catch((error: unknown) => {
      logger.debug('cannot announce this node', { error: String(error) });
    });
  };
  const announce = (): void => void publish(validForMs());
  return {
    record: () => record(validForMs()),
    start() {
      repeater = repeatLessOften(deps, bounds, announce);
      announce();
    },
    leave: () => publish(0),
    newcomer: () => repeater?.news(),
    announceSoon() {
      if (cancelSoon || !repeater) return;
      soonAtMs = Math.max(clock.now() + SOON_MS, soonAtMs + SOON_AGAIN_MS);
      cancelSoon = clock.after(soonAtMs - clock.now(), () => {
        cancelSoon = undefined;
        announce();
      });
    },
    get announcedSequence() {
      return announcedSequence;
    },
    get minIntervalMs() {
      return bounds().minMs;
    },
  };
}

/**
 * Finds members that vanished. A node that was connected to one and cannot reach it any more announces a suspicion. The
 * suspect announces itself, or all nodes forget it soon. So members need not announce themselves every few seconds.
 * After SWIM (Das, Gupta and Motivala, 2002). The sequence of a record serves as the incarnation number.
 */
export interface Suspects {
  start(): void;
  /** The connection to a member ended. */
  lost(peer: PeerId): void;
  /** The member has connected again, or has left. */
  forget(peer: PeerId): void;
  /** The member was dialled and did not answer. */
  unreachable(peer: PeerId): void;
}

/** Maximum random delay of a suspicion. Without it, all neighbours of a lost member would announce it at once. */
const SPREAD_MS = 2000;
/** Time that a suspect has to announce itself. */
const SUSPECT_MS = 30_000;
/**
 * Limit on suspicions of one author. Each makes a member announce itself to the whole cluster. A node that loses a rack
 * may suspect all its neighbours at once.
 */
const LIMIT = { burst: 128, perSecond: 1 };

export function createSuspects(
  deps: Scope & {
    readonly table: MemberTable;
    readonly announcer: SelfAnnouncer;
    readonly isConnected: (peer: PeerId) => boolean;
  },
): Suspects {
  const { network, clock, random, logger, table, announcer } = deps;
  /** Members that disconnected and did not connect again. */
  const missed = new Set<PeerId>();
  const admits = createRequestLimit(clock, LIMIT);

  const suspect = ({ peer, sequence }: Suspicion): boolean => {
    // A connected member is alive. The suspicion counts if the connection ends.
    const untilMs = deps.isConnected(peer) ? Infinity : clock.now() + SUSPECT_MS;
    return table.suspect(peer, sequence, untilMs);
  };
  const announceLoss = (peer: PeerId): void => {
    const sequence = table.find(peer)?.record.sequence;
    if (sequence === undefined || deps.isConnected(peer) || !suspect({ peer, sequence })) return;
    network.publish(topics.suspects, encodeSuspicion({ peer, sequence })).catch((error: unknown) => {
      if (!deps.closing.aborted) logger.debug('cannot announce that a member is gone', { peer, error: String(error) });
    });
  };
  const judge = ({ peer, sequence }: Suspicion, author: PeerId): GossipVerdict => {
    if (!table.find(author) || !admits(author)) return 'ignore';
    if (peer === network.peerId) {
      if (sequence >= announcer.announcedSequence) announcer.announceSoon();
      return 'ignore';
    }
    const member = table.find(peer);
    // Pass on only the first suspicion of a member.
    return member && !member.isSuspect && member.record.sequence <= sequence ? 'accept' : 'ignore';
  };
  return {
    start: () => void subscribeTo(network, topics.suspects, decodeSuspicion, { judge, onMessage: suspect }),
    lost(peer) {
      const member = table.find(peer);
      if (!member) return;
      missed.add(peer);
      if (member.isSuspect) suspect({ peer, sequence: member.record.sequence });
    },
    forget: (peer) => void missed.delete(peer),
    unreachable(peer) {
      // Announce it once. A member that then announces itself is alive, but this node cannot reach it.
      if (missed.delete(peer)) clock.after(random.next() * SPREAD_MS, () => announceLoss(peer));
    },
  };
}
