import type { PeerId } from '@quarry/content';
import { shuffled } from '@quarry/runtime';
import {
  decodeHelloAnswer,
  encodeHelloAnswer,
  decodeMemberRecord,
  encodeMemberRecord,
  decodeKnownMembers,
  encodeKnownMembers,
} from '../protocol/member-messages.ts';
import type { HelloAnswer, MemberRecord } from '../protocol/member-messages.ts';
import { protocolLimits, protocols } from '../protocol/protocols.ts';
import { SwarmError, isBadMessage } from '../swarm-error.ts';
import type { Role } from '../scheduler/fetch-events.ts';
import type { Scope } from '../scope.ts';
import type { MemberTable } from './member-table.ts';
import { isFirstOf } from './neighbours.ts';
import { requestInTime, ANSWER_TIMEOUT_MS } from './lookup.ts';

/** Exchanges member records with connected peers. One hello informs both sides. */
export interface Greetings {
  /** Answers hellos. */
  serve(): void;
  /** Call it for each new connection. One of the two peers sends a hello. The other sends one if none arrives. */
  meet(peer: PeerId): void;
  /** Sends a hello immediately. */
  greet(peer: PeerId): void;
}

export function createGreetings(
  deps: Scope & {
    readonly table: MemberTable;
    readonly ownRecord: () => MemberRecord;
    readonly isReady: (peer: PeerId) => boolean;
    /** Whether the peer may send a request now. */
    readonly admitsRequest: (peer: PeerId) => boolean;
    readonly onRecord: (record: MemberRecord) => void;
    readonly onAnswer: (answer: HelloAnswer) => void;
  },
): Greetings {
  const { network, clock, random, logger, table, closing } = deps;

  const hintsFor = (asker: PeerId): HelloAnswer['hints'] => {
    const known = [...table.all()].filter(({ record }) => record.peer !== asker && record.addresses.length > 0);
    return shuffled(known, random)
      .slice(0, protocolLimits.maxHints)
      .map(({ record: { peer, addresses } }) => ({ peer, addresses }));
  };
  const sendHello = async (peer: PeerId): Promise<void> => {
    const { maxHelloBytes: maxBytes } = protocolLimits;
    const record = encodeMemberRecord(deps.ownRecord());
    const bytes = await requestInTime(deps, peer, { protocol: protocols.hello, bytes: record, maxBytes });
    const answer = decodeHelloAnswer(bytes);
    checkIdentity(answer.record, peer);
    deps.onAnswer(answer);
  };
  const greet = (peer: PeerId): void => {
    sendHello(peer).catch((error: unknown) => {
      if (closing.aborted || !network.peers().includes(peer)) return;
      logger.debug('no answer to a hello', { peer, error: String(error) });
      if (isBadMessage(error)) return network.ban(peer, error.message);
      greetLater(peer, ANSWER_TIMEOUT_MS / 2);
    });
  };
  const greetLater = (peer: PeerId, afterMs: number): void => {
    clock.after(afterMs, () => {
      if (network.peers().includes(peer) && !deps.isReady(peer)) greet(peer);
    });
  };
  return {
    serve: () =>
      network.handle(protocols.hello, { maxRequestBytes: protocolLimits.maxMemberBytes }, async ({ peer, bytes }) => {
        const record = decodeMemberRecord(bytes);
        checkIdentity(record, peer);
        if (!deps.admitsRequest(peer)) throw new SwarmError('SWARM_REFUSED', 'the peer asks too often');
        deps.onRecord(record);
        return encodeHelloAnswer({ record: deps.ownRecord(), hints: hintsFor(peer) });
      }),
    meet: (peer) => (isFirstOf(network.peerId, peer) ? greet(peer) : greetLater(peer, ANSWER_TIMEOUT_MS / 5)),
    greet,
  };
}

function checkIdentity(record: MemberRecord, peer: PeerId): void {
  if (record.peer !== peer) throw new SwarmError('SWARM_BAD_MESSAGE', 'the peer uses the identity of another host');
}

/**
 * Asks a connected peer which members it knows, when this node starts, and when it was alone. If the peer cannot
 * answer, the next one is asked. If it knows no other member, it is asked again soon, because many nodes may have
 * started together. A trusted seeder is asked in any case, because another peer may hide members.
 */
export interface MemberSurvey {
  /** Answers the questions of other nodes. */
  serve(): void;
  /** Asks the peer, unless this node knows enough. */
  ask(peer: PeerId): Promise<void>;
  /** This node was alone, so it has to ask again. */
  startOver(): void;
  /** An answer will arrive soon. */
  readonly isAsking: boolean;
}

export function createMemberSurvey(
  deps: Scope & {
    readonly role: Role;
    readonly table: MemberTable;
    /** Connected peers that have sent their record. Only trusted seeders count as seeders. */
    readonly ready: ReadonlyMap<PeerId, Role>;
    /** Whether a member that only another peer knows may enter the table now. */
    readonly admitsHearsay: (record: MemberRecord) => boolean;
    /** Whether the peer may send a request now. */
    readonly admitsRequest: (peer: PeerId) => boolean;
    readonly onMembers: () => void;
    /** Called after each question, with or without an answer. */
    readonly onEnd: () => void;
  },
): MemberSurvey {
  const { network, clock, random, logger, table, ready, closing } = deps;
  let knowsOthers = false;
  let hasAskedSeeder = false;
  let isAsking = false;
  /** The last answer contained no other member. */
  let wasEmpty = false;

  const learn = async (peer: PeerId): Promise<void> => {
    const { maxKnownMembersBytes: maxBytes } = protocolLimits;
    const bytes = await requestInTime(deps, peer, {
      protocol: protocols.knownMembers,
      bytes: new Uint8Array(),
      maxBytes,
    });
    const isFromSeeder = ready.get(peer) === 'seeder';
    const isNews = ({ peer: about }: MemberRecord): boolean => {
      const known = table.find(about);
      return about !== network.peerId && (!known || (isFromSeeder && known.isHearsay));
    };
    const news = decodeKnownMembers(bytes).filter(isNews);
    // A trusted seeder only names members that are connected to it.
    const admitted = isFromSeeder ? news : news.filter(deps.admitsHearsay);
    for (const record of admitted) {
      table.forget(record.peer);
      table.addHearsay(record, clock.now());
    }
    // After two empty answers the peer is believed.
    knowsOthers = news.length > 0 || wasEmpty;
    wasEmpty = !knowsOthers;
    hasAskedSeeder ||= isFromSeeder;
    if (wasEmpty) clock.after(ANSWER_TIMEOUT_MS / 2, () => ready.has(peer) && void ask(peer));
    if (admitted.length > 0) deps.onMembers();
  };
  const ask = async (peer: PeerId): Promise<void> => {
    const isEnough = knowsOthers && (hasAskedSeeder || ready.get(peer) !== 'seeder');
    if (isEnough || isAsking || deps.role === 'seeder' || closing.aborted) return;
    isAsking = true;
    try {
      await learn(peer);
    } catch (error) {
      if (closing.aborted) return;
      logger.debug('cannot ask a peer for its members', { peer, error: String(error) });
      if (isBadMessage(error)) network.ban(peer, error.message);
    } finally {
      isAsking = false;
      const seeder = [...ready].find(([, role]) => role === 'seeder')?.[0];
      if (!hasAskedSeeder && seeder !== undefined && seeder !== peer) void ask(seeder);
      deps.onEnd();
    }
  };
  return {
    serve: () =>
      network.handle(protocols.knownMembers, { maxRequestBytes: 0 }, async ({ peer: asker }) => {
        if (!deps.admitsRequest(asker)) throw new SwarmError('SWARM_REFUSED', 'the peer asks too often');
        const known = shuffled([...table.all()], random).filter(({ record }) => record.peer !== asker);
        return encodeKnownMembers(
          known.map(({ record, expiresAtMs }) => ({
            ...record,
            ttlMs: Math.max(1, Math.round(expiresAtMs - clock.now())),
          })),
        );
      }),
    ask,
    startOver() {
      knowsOthers = false;
      wasEmpty = false;
      hasAskedSeeder = false;
    },
    get isAsking() {
      return isAsking;
    },
  };
}
