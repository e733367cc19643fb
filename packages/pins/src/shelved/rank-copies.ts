/** Decides which copies are worth most when room is short. Pure. */
import type { PackId } from '@quarry/content';
import { sumOf } from '../host/decide-space.ts';
import { keepsBase } from '../pin.ts';
import type { HostRoom, Snapshot } from './copy-facts.ts';

/** Room goes to the tiers in this order. `beyondHalf`: the rest of the first two, of a project that has half the room. */
export const tiers = { tonight: 0, recentFirst: 1, beyondHalf: 2, recentSpare: 3, old: 4 } as const;

const DAY_MS = 86_400_000;
/** The largest room in a group counts at most this many times the next one, because a host can claim any. */
const MAX_LEAD = 2;

type Ranked = 'secret' | 'project' | 'group' | 'bytes' | 'basePacks' | 'baseBytes' | 'ageMs' | 'isRecent';

export interface Wish {
  readonly snapshot: Pick<Snapshot, Ranked>;
  /** Number of copies that the snapshot should have, and could get. */
  readonly count: number;
}

export interface RankedCopy<T> {
  readonly wish: T;
  /** 0 for the first copy of the snapshot. */
  readonly index: number;
  readonly tier: number;
}

/**
 * Sorts all wanted copies, the most valuable first. Within a tier, the project that has the fewest bytes gets its next
 * copy (max-min fairness): first copies before further ones, and the newest snapshot first. So from the end of the list,
 * the largest holder loses its oldest.
 */
export function rankCopies<T extends Wish>(wishes: readonly T[], hosts: readonly HostRoom[]): readonly RankedCopy<T>[] {
  const newestFirst = wishes.toSorted(
    ({ snapshot: a }, { snapshot: b }) => a.ageMs - b.ageMs || (a.secret < b.secret ? -1 : 1),
  );
  const copies = newestFirst.flatMap((wish) =>
    Array.from({ length: wish.count }, (_, index) => ({
      wish,
      index,
      tier: tierOf(wish.snapshot, index),
      shareBytes: 0,
    })),
  );
  const groups = Map.groupBy(hosts, ({ group }) => group);
  const rooms = new Map(Array.from(groups, ([group, members]) => [group, roomOfGroup(members)]));
  const shares = new Map<string, Share>();
  for (const copy of copies.sort((a, b) => a.tier - b.tier || a.index - b.index)) {
    const { snapshot } = copy.wish;
    const { group, project } = snapshot;
    const holder = `${group} ${project}`;
    const share = shares.get(holder) ?? new Share((group !== undefined && rooms.get(group)) || UNKNOWN_ROOM);
    shares.set(holder, share);
    share.add(snapshot);
    copy.shareBytes = share.bytes;
    if (share.isBeyondHalf) copy.tier = Math.max(copy.tier, tiers.beyondHalf);
  }
  return copies.sort((a, b) => a.tier - b.tier || a.shareBytes - b.shareBytes);
}

/** The tier that the age gives a copy. */
export function tierOf(snapshot: Pick<Snapshot, 'ageMs' | 'isRecent'>, index: number): number {
  if (!snapshot.isRecent) return tiers.old;
  if (snapshot.ageMs <= DAY_MS) return tiers.tonight;
  return index === 0 ? tiers.recentFirst : tiers.recentSpare;
}

interface Room {
  readonly totalBytes: number;
  /** The room of the largest host. */
  readonly maxBytes: number;
}

/** See `HostRoom`. */
interface GroupRoom {
  readonly hosts: number;
  readonly own: Room;
  readonly withBases: Room;
}

const ENDLESS: Room = { totalBytes: Infinity, maxBytes: Infinity };
/** A snapshot without a group gets no new copy, so it can only keep the room that it has. */
const UNKNOWN_ROOM: GroupRoom = { hosts: Infinity, own: ENDLESS, withBases: ENDLESS };

function roomOfGroup(hosts: readonly HostRoom[]): GroupRoom {
  const roomOf = (claims: readonly number[]): Room => {
    const [largest = 0, ...others] = claims.filter((bytes) => bytes > 0).sort((a, b) => b - a);
    const maxBytes = Math.min(largest, MAX_LEAD * (others[0] ?? Infinity));
    return { totalBytes: maxBytes + sumOf(others), maxBytes };
  };
  return {
    hosts: hosts.length,
    own: roomOf(hosts.map(({ roomBytes }) => roomBytes)),
    withBases: roomOf(hosts.map(({ roomWithBasesBytes }) => roomWithBasesBytes)),
  };
}

/** The most that some copies of one project can make the hosts of a group keep. */
class Share {
  readonly #room: GroupRoom;
  #ownBytes = 0;
  #baseBytes = 0;
  /** The number of hosts for which each base pack is paid. */
  readonly #paid = new Map<PackId, number>();

  constructor(room: GroupRoom) {
    this.#room = room;
  }

  get bytes(): number {
    return this.#ownBytes + this.#baseBytes;
  }

  get isBeyondHalf(): boolean {
    const { own, withBases } = this.#room;
    return this.#ownBytes > own.totalBytes / 2 || this.bytes > withBases.totalBytes / 2;
  }

  /** Each copy can bring its base packs to a further host. What fits on no host costs nothing. */
  add({ bytes, basePacks, baseBytes }: Wish['snapshot']): void {
    const { hosts, own, withBases } = this.#room;
    if (bytes > own.maxBytes) return;
    this.#ownBytes += bytes;
    if (!keepsBase(baseBytes, withBases.maxBytes)) return;
    for (const [pack, packBytes] of basePacks) {
      const paid = this.#paid.get(pack) ?? 0;
      if (paid < hosts) this.#baseBytes += packBytes;
      this.#paid.set(pack, paid + 1);
    }
  }
}
