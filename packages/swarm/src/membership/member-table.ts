import type { PeerId } from '@quarry/content';
import type { MemberRecord } from '../protocol/member-messages.ts';
import { hasZones } from './neighbours.ts';
import type { Neighbour } from './neighbours.ts';

export interface Member {
  readonly record: MemberRecord;
  /** Times are those of this node's clock. */
  readonly receivedAtMs: number;
  readonly expiresAtMs: number;
  /** Another node lost the connection to it, and it has not announced itself since. */
  readonly isSuspect: boolean;
  /** Only another node has named it. It has not announced itself to this one yet. */
  readonly isHearsay: boolean;
}

export type RecordChange =
  /** The member was not known. */
  | 'joined'
  /** The member has restarted, so it knows no other members. */
  | 'restarted'
  /** A newer record of a known member. */
  | 'renewed'
  /** The member left, and was removed. */
  | 'left'
  /** Older than the known record, or than the departure of the member. */
  | 'stale';

/** The known members of the cluster. Pure: the time is passed in. */
export interface MemberTable {
  update(record: MemberRecord, nowMs: number): RecordChange;
  /**
   * Adds a member that another node has named. Its own record replaces this one, whatever its sequence number. Returns
   * whether the member was unknown.
   */
  addHearsay(record: MemberRecord, nowMs: number): boolean;
  /** Removes and returns members that did not announce themselves in time. */
  expire(nowMs: number): PeerId[];
  /**
   * Another node lost the member, whose last record there had this sequence number. The member expires at `untilMs`
   * unless a newer record arrives. Returns whether the suspicion is new.
   */
  suspect(peer: PeerId, sequence: number, untilMs: number): boolean;
  forget(peer: PeerId): void;
  find(peer: PeerId): Member | undefined;
  all(): Iterable<Member>;
  /** Without this node. */
  readonly size: number;
  /** Changes when a member is added or removed, or changes its role, zone or addresses. */
  readonly version: number;
}

/** A record of a member that has left may still arrive for this time. */
const REMEMBER_LEFT_MS = 60_000;
/**
 * A larger gap between two sequence numbers means a restart. They begin with the date in microseconds, and grow by one,
 * so this gap is one second.
 */
const RESTART_GAP = 1_000_000;

export function createMemberTable(options: {
  readonly self: PeerId;
  readonly maxMembers: number;
  /** A connected peer always gets a place. If the table is full, a member that is not connected loses its own. */
  readonly isConnected: (peer: PeerId) => boolean;
}): MemberTable {
  const members = new Map<PeerId, Member>();
  const left = new Map<PeerId, { readonly sequence: number; readonly untilMs: number }>();
  let version = 0;
  const hasRoomFor = (peer: PeerId, nowMs: number): boolean => {
    if (members.size < options.maxMembers) return true;
    if (!options.isConnected(peer)) return false;
    for (const [other, member] of members) {
      if (member.expiresAtMs <= nowMs || options.isConnected(other)) continue;
      members.set(other, { ...member, expiresAtMs: nowMs });
      break;
    }
    return true;
  };
  return {
    update(record, nowMs) {
      const { peer, sequence, ttlMs } = record;
      const known = members.get(peer);
      if (peer === options.self || sequence <= (known?.record.sequence ?? left.get(peer)?.sequence ?? -1))
        return 'stale';
      if (ttlMs === 0) {
        if (left.size < options.maxMembers) left.set(peer, { sequence, untilMs: nowMs + REMEMBER_LEFT_MS });
        if (members.delete(peer)) version += 1;
        return 'left';
      }
      if (!known && !hasRoomFor(peer, nowMs)) return 'stale';
      left.delete(peer);
      members.set(peer, {
        record,
        receivedAtMs: nowMs,
        expiresAtMs: nowMs + ttlMs,
        isSuspect: false,
        isHearsay: false,
      });
      if (!known || hasMoved(known.record, record)) version += 1;
      if (!known) return 'joined';
      return !known.isHearsay && sequence - known.record.sequence >= RESTART_GAP ? 'restarted' : 'renewed';
    },
    addHearsay(record, nowMs) {
      const { peer, ttlMs } = record;
      if (peer === options.self || ttlMs === 0 || members.has(peer) || left.has(peer)) return false;
      if (members.size >= options.maxMembers) return false;
      // Sequence 0, so that the member's own record always replaces a forged one.
      const member = { record: { ...record, sequence: 0 }, receivedAtMs: nowMs, expiresAtMs: nowMs + ttlMs };
      members.set(peer, { ...member, isSuspect: false, isHearsay: true });
      version += 1;
      return true;
    },
    expire(nowMs) {
      const gone: PeerId[] = [];
      for (const [peer, { expiresAtMs }] of members) if (expiresAtMs <= nowMs) gone.push(peer);
      for (const peer of gone) members.delete(peer);
      for (const [peer, { untilMs }] of left) if (untilMs <= nowMs) left.delete(peer);
      if (gone.length > 0) version += 1;
      return gone;
    },
    suspect(peer, sequence, untilMs) {
      const known = members.get(peer);
      if (!known || known.record.sequence > sequence) return false;
      members.set(peer, { ...known, isSuspect: true, expiresAtMs: Math.min(known.expiresAtMs, untilMs) });
      return !known.isSuspect;
    },
    forget(peer) {
      if (members.delete(peer)) version += 1;
    },
    find: (peer) => members.get(peer),
    all: () => members.values(),
    get size() {
      return members.size;
    },
    get version() {
      return version;
    },
  };
}

function hasMoved(before: MemberRecord, after: MemberRecord): boolean {
  return before.role !== after.role || before.zone !== after.zone || before.addresses.join() !== after.addresses.join();
}

/**
 * The member table as this node believes it: a peer that claims to be a seeder and is not trusted counts as a node. The
 * table itself keeps the original records, because this node passes them on to others.
 */
export interface BelievedMembers {
  believe(record: MemberRecord): MemberRecord;
  find(peer: PeerId): Member | undefined;
  all(): readonly Member[];
  /** Whether the known nodes are in more than one zone. */
  readonly isZoned: boolean;
}

export function createBelievedMembers(
  self: Neighbour,
  table: MemberTable,
  trustsSeeder: (peer: PeerId) => boolean,
): BelievedMembers {
  let zones = { version: -1, isZoned: false };
  const believe = (record: MemberRecord): MemberRecord =>
    record.role === 'seeder' && !trustsSeeder(record.peer) ? { ...record, role: 'node' } : record;
  const show = (member: Member): Member => {
    const record = believe(member.record);
    return record === member.record ? member : { ...member, record };
  };
  const all = (): Member[] => [...table.all()].map(show);
  return {
    believe,
    find(peer) {
      const member = table.find(peer);
      return member && show(member);
    },
    all,
    get isZoned() {
      if (zones.version !== table.version) {
        const nodes = all().map(({ record }) => record);
        zones = { version: table.version, isZoned: hasZones(self, nodes) };
      }
      return zones.isZoned;
    },
  };
}
