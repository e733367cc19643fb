import type { PeerId } from '@quarry/content';
import { shuffled } from '@quarry/runtime';
import { createRequestLimit } from '../peer-limits.ts';
import {
  decodeGetPresent,
  decodePresent,
  encodeGetPresent,
  encodePresent,
  shortPeerName,
} from '../protocol/member-messages.ts';
import type { MemberRecord, ShortPeerName } from '../protocol/member-messages.ts';
import { protocolLimits, protocols } from '../protocol/protocols.ts';
import type { Role } from '../scheduler/fetch-events.ts';
import { SwarmError } from '../swarm-error.ts';
import type { Scope } from '../scope.ts';
import type { MemberTable } from './member-table.ts';
import { requestInTime } from './lookup.ts';

/**
 * Decides which peers enter the member table. Every host can create any number of identities and announce them, and
 * members share the origin budget and the reads from Glance. So a peer only counts if it is connected to this node, or
 * to a trusted seeder, because every node is connected to every seeder. Without a connected trusted seeder all
 * announced peers count.
 */
export interface Admission {
  start(): void;
  /**
   * Whether the record may enter the table now. Otherwise it waits for an answer of a seeder, and `admit` is called if
   * the peer is present.
   */
  admits(record: MemberRecord, options?: { readonly isHearsay: boolean }): boolean;
  /** Checks the peers that are due. Call it about every second. */
  check(): void;
}

export interface AdmissionDeps extends Scope {
  readonly table: MemberTable;
  readonly present: PresentPeers;
  readonly isTrustedSeeder: (record: MemberRecord) => boolean;
  /** Connected trusted seeders. */
  readonly seeders: () => readonly PeerId[];
  readonly admit: (record: MemberRecord, isHearsay: boolean) => void;
  /** Called if a member of the table is gone. */
  readonly dismiss: (peer: PeerId) => void;
}

interface Candidate {
  readonly record: MemberRecord;
  readonly isHearsay: boolean;
}

/** Records that wait for an answer. Each has up to 4 KiB. */
const MAX_WAITING = 4096;
/** New peers are collected for this time, so that hosts that start together cost few questions: the sum of both. */
const COLLECT_MS = 200;
const COLLECT_MS_PER_MEMBER = 1;
/** Limit on questions of one node. It asks at most 5 times in a second. */
const REQUEST_LIMIT = { burst: 64, perSecond: 8 };

export function createAdmission(deps: AdmissionDeps, options: { readonly role: Role }): Admission {
  const { network, clock, random, logger, table, present } = deps;
  const checks = createPresenceChecks();
  const waiting = new Map<PeerId, Candidate>();
  let cancelSoon: (() => void) | undefined;
  let isAsking = false;

  const isSeeder = options.role === 'seeder';
  const canAsk = (): boolean => isSeeder || deps.seeders().length > 0;
  /** For each peer, whether it is connected to a seeder. */
  const ask = async (peers: readonly PeerId[]): Promise<readonly boolean[]> => {
    if (isSeeder) return peers.map((peer) => present.has(peer));
    const [seeder] = shuffled([...deps.seeders()], random);
    if (seeder === undefined) throw new SwarmError('SWARM_UNREACHABLE', 'no trusted seeder is connected');
    const { maxPresentBytes: maxBytes } = protocolLimits;
    const bytes = encodeGetPresent(peers.map(shortPeerName));
    return decodePresent(await requestInTime(deps, seeder, { protocol: protocols.presentMembers, bytes, maxBytes }));
  };
  const use = (peer: PeerId, isPresent: boolean): void => {
    const isGone = checks.answered(peer, isPresent, clock.now());
    const candidate = waiting.get(peer);
    if (isPresent || isGone) waiting.delete(peer);
    if (candidate && isPresent) deps.admit(candidate.record, candidate.isHearsay);
    if (isGone && table.find(peer)) deps.dismiss(peer);
    else if (!table.find(peer) && !waiting.has(peer)) checks.forget(peer);
  };
  const checkDue = async (): Promise<void> => {
    const peers = checks.due(clock.now());
    if (isAsking || peers.length === 0) return;
    isAsking = true;
    try {
      const answers = await ask(peers);
      if (!deps.closing.aborted) for (const [i, peer] of peers.entries()) use(peer, answers[i] === true);
    } catch (error) {
      if (!deps.closing.aborted) logger.debug('cannot ask a seeder for its members', { error: String(error) });
    } finally {
      isAsking = false;
    }
  };
  const checkSoon = (): void => {
    cancelSoon ??= clock.after(COLLECT_MS + COLLECT_MS_PER_MEMBER * table.size, () => {
      cancelSoon = undefined;
      void checkDue();
    });
  };

  return {
    start() {
      if (!isSeeder) return;
      const admitsAsk = createRequestLimit(clock, REQUEST_LIMIT);
      const maxRequestBytes = protocolLimits.maxPresentBytes;
      network.handle(protocols.presentMembers, { maxRequestBytes }, async ({ peer, bytes }) => {
        if (!admitsAsk(peer)) throw new SwarmError('SWARM_REFUSED', 'the peer asks too often');
        return encodePresent(decodeGetPresent(bytes).map((name) => present.hasName(name)));
      });
    },
    admits(record, { isHearsay } = { isHearsay: false }) {
      const { peer, ttlMs } = record;
      const isKnown = table.find(peer) !== undefined || deps.isTrustedSeeder(record);
      if (isKnown || !canAsk() || present.has(peer)) {
        waiting.delete(peer);
        return true;
      }
      if (ttlMs === 0) waiting.delete(peer);
      else if (!isHearsay || !waiting.has(peer)) {
        waiting.set(peer, { record, isHearsay });
        checks.plan(peer, clock.now());
        checkSoon();
      }
      for (const oldest of waiting.keys()) {
        if (waiting.size <= MAX_WAITING) break;
        waiting.delete(oldest);
        checks.forget(oldest);
      }
      return false;
    },
    check() {
      if (!canAsk()) {
        for (const { record, isHearsay } of waiting.values()) deps.admit(record, isHearsay);
        return waiting.clear();
      }
      for (const { record } of table.all()) {
        if (present.has(record.peer) || deps.isTrustedSeeder(record)) checks.forget(record.peer);
        else checks.plan(record.peer, clock.now());
      }
      void checkDue();
    },
  };
}

/**
 * When to ask a seeder whether a peer is in the cluster. A peer may be missing because it, or the seeder, has just
 * started. So it is asked about again after growing pauses, and only counts as gone after two minutes. By then every
 * node has reconnected to a seeder that restarted. Pure.
 */
export interface PresenceChecks {
  /** Plans a check, unless the peer has one already. */
  plan(peer: PeerId, atMs: number): void;
  forget(peer: PeerId): void;
  /** The peers to ask about now, up to the limit of one request. */
  due(nowMs: number): PeerId[];
  /** Plans the next check. Returns whether the peer is gone: then there is none. */
  answered(peer: PeerId, isPresent: boolean, nowMs: number): boolean;
}

const PRESENT_FOR_MS = 300_000;
const FIRST_PAUSE_MS = 1000;
/** Pauses of 1, 2, 4, … 64 s, together 127 s. */
const MAX_ABSENCES = 8;

export function createPresenceChecks(): PresenceChecks {
  const checks = new Map<PeerId, { absences: number; atMs: number }>();
  return {
    plan(peer, atMs) {
      if (!checks.has(peer)) checks.set(peer, { absences: 0, atMs });
    },
    forget: (peer) => void checks.delete(peer),
    due(nowMs) {
      const due: PeerId[] = [];
      for (const [peer, { atMs }] of checks) {
        if (atMs > nowMs) continue;
        due.push(peer);
        if (due.length === protocolLimits.maxPresentMembers) break;
      }
      return due;
    },
    answered(peer, isPresent, nowMs) {
      const check = checks.get(peer);
      if (!check) return false;
      if (isPresent) checks.set(peer, { absences: 0, atMs: nowMs + PRESENT_FOR_MS });
      else if (check.absences + 1 < MAX_ABSENCES)
        checks.set(peer, { absences: check.absences + 1, atMs: nowMs + FIRST_PAUSE_MS * 2 ** check.absences });
      else return checks.delete(peer);
      return false;
    },
  };
}

/**
 * Connected peers that count as members. A host can connect with any number of identities, so only a few of each
 * address count, and one that disconnects keeps its place for a while. Loopback addresses have no limit: only processes
 * on this host use them. Pure.
 */
export interface PresentPeers {
  /** `host`: the address at which the peer is reached, if it is known. If it has no free place, call it again later. */
  add(peer: PeerId, host: string | undefined, nowMs: number): void;
  remove(peer: PeerId, nowMs: number): void;
  has(peer: PeerId): boolean;
  hasName(name: ShortPeerName): boolean;
}

/**
 * A compute host runs one node, and each identity takes a share of the origin budget. This leaves room for a node that
 * restarts with a new identity.
 */
const MAX_PER_HOST = 4;
/**
 * Time in milliseconds for which a disconnected peer keeps its place. Longer than a vanished member counts anywhere.
 */
const KEEP_PLACE_MS = 600_000;
const LOOPBACK = /^(127\.|::1$|::ffff:127\.|localhost$)/;

export function createPresentPeers(): PresentPeers {
  /** For each address, the peers that have a place, and until when. */
  const places = new Map<string, Map<PeerId, number>>();
  const present = new Map<PeerId, { readonly name: ShortPeerName; readonly host: string | undefined }>();
  const names = new Set<ShortPeerName>();

  const takePlace = (peer: PeerId, host: string, nowMs: number): boolean => {
    for (const [other, peers] of places) {
      for (const [former, untilMs] of peers) if (untilMs <= nowMs) peers.delete(former);
      if (peers.size === 0) places.delete(other);
    }
    const peers = places.get(host) ?? new Map<PeerId, number>();
    if (!peers.has(peer) && peers.size >= MAX_PER_HOST) return false;
    places.set(host, peers.set(peer, Infinity));
    return true;
  };
  return {
    add(peer, host, nowMs) {
      const isLimited = host !== undefined && !LOOPBACK.test(host);
      if (present.has(peer) || (isLimited && !takePlace(peer, host, nowMs))) return;
      const name = shortPeerName(peer);
      present.set(peer, { name, host });
      names.add(name);
    },
    remove(peer, nowMs) {
      const left = present.get(peer);
      if (!left) return;
      present.delete(peer);
      names.delete(left.name);
      const peers = places.get(left.host ?? '');
      if (peers?.has(peer)) peers.set(peer, nowMs + KEEP_PLACE_MS);
    },
    has: (peer) => present.has(peer),
    hasName: (name) => names.has(name),
  };
}
