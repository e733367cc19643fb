/** Decides which copies are worth most when room is short. Pure. */
import type { PackId } from '@quarry/content';
import { sumOf } from '../host/decide-space.ts';
import { keepsBase } from '../pin.ts';
import type { HostCapacity, Snapshot } from './replica-facts.ts';

/** Room goes to the tiers in this order. `beyondHalf`: the copies of the first two beyond a project's allowance. */
export const tiers = { lastDay: 0, recentFirst: 1, beyondHalf: 2, recentSpare: 3, old: 4 } as const;

const DAY_MS = 86_400_000;
const HALF = 1 / 2;
/** The largest room in a group counts at most this many times the next one, because a host can claim any. */
const MAX_LEAD = 2;

type Ranked = 'secret' | 'project' | 'group' | 'bytes' | 'basePacks' | 'baseBytes' | 'ageMs' | 'isRecent';

export interface Wish {
  readonly snapshot: Pick<Snapshot, Ranked>;
  /** Number of copies that the snapshot should have, and could get. */
  readonly count: number;
}

export interface RankedReplica<T> {
  readonly wish: T;
  /** 0 for the first copy of the snapshot. */
  readonly index: number;
  readonly tier: number;
}

/**
 * Sorts all wanted copies, the most valuable first. Within a tier, the project that has the fewest bytes gets its next
 * copy (max-min fairness): first copies before further ones, and the newest snapshot first. So from the end of the
 * list, the largest holder loses its oldest.
 */
export function rankReplicas<T extends Wish>(
  wishes: readonly T[],
  hosts: readonly HostCapacity[],
): readonly RankedReplica<T>[] {
  const newestFirst = wishes.toSorted(
    ({ snapshot: a }, { snapshot: b }) => a.ageMs - b.ageMs || (a.secret < b.secret ? -1 : 1),
  );
  const copies = newestFirst
    .flatMap((wish) =>
      Array.from({ length: wish.count }, (_, index) => ({ wish, index, tier: tierOf(wish.snapshot, index) })),
    )
    .sort((a, b) => a.tier - b.tier || a.index - b.index);
  const hostsOf = Map.groupBy(hosts, ({ group }) => group);
  const charged = Array.from(Map.groupBy(copies, ({ wish }) => wish.snapshot.group)).flatMap(([group, ofGroup]) =>
    chargeProjects(ofGroup, group === undefined ? UNKNOWN_CAPACITY : capacityOfGroup(hostsOf.get(group) ?? [])),
  );
  return charged.sort((a, b) => a.tier - b.tier || a.shareBytes - b.shareBytes);
}

/** A copy with the cost of all copies of its project up to this one. */
interface ChargedReplica<T> extends RankedReplica<T> {
  readonly shareBytes: number;
  /** As a part of the group's room. It can exceed 1. */
  readonly sharePart: number;
}

/** Takes the copies of one group in their order, and lowers the tier of those beyond the allowance of their project. */
function chargeProjects<T extends Wish>(
  copies: readonly RankedReplica<T>[],
  capacity: GroupCapacity,
): ChargedReplica<T>[] {
  const projects = Array.from(Map.groupBy(copies, ({ wish }) => wish.snapshot.project).values(), (ofProject) => {
    const share = new Share(capacity);
    const charged = ofProject.map((copy) => ({ ...copy, ...share.add(copy.wish.snapshot) }));
    const partUpTo = (tier: number): number => charged.findLast((copy) => copy.tier <= tier)?.sharePart ?? 0;
    return { charged, lastDayPart: partUpTo(tiers.lastDay), recentPart: partUpTo(tiers.recentFirst) };
  });
  const allPart = sumOf(projects.map(({ recentPart }) => recentPart));
  return projects.flatMap(({ charged, lastDayPart, recentPart }) => {
    // Each further shelve of a larger night would evict on yet another host. That ends when the others are down to half.
    const allowance = lastDayPart > HALF && allPart - recentPart <= HALF ? 0 : HALF;
    return charged.map((copy) =>
      copy.sharePart > allowance ? { ...copy, tier: Math.max(copy.tier, tiers.beyondHalf) } : copy,
    );
  });
}

/** The tier that the age gives a copy. */
export function tierOf(snapshot: Pick<Snapshot, 'ageMs' | 'isRecent'>, index: number): number {
  if (!snapshot.isRecent) return tiers.old;
  if (snapshot.ageMs <= DAY_MS) return tiers.lastDay;
  return index === 0 ? tiers.recentFirst : tiers.recentSpare;
}

interface Capacity {
  readonly totalBytes: number;
  /** The room of the largest host. */
  readonly maxBytes: number;
}

/** See `HostCapacity`. */
interface GroupCapacity {
  readonly hosts: number;
  readonly own: Capacity;
  readonly withBases: Capacity;
}

const ENDLESS: Capacity = { totalBytes: Infinity, maxBytes: Infinity };
/** A snapshot without a group gets no new copy, so it can only keep the room that it has. */
const UNKNOWN_CAPACITY: GroupCapacity = { hosts: Infinity, own: ENDLESS, withBases: ENDLESS };

function capacityOfGroup(hosts: readonly HostCapacity[]): GroupCapacity {
  const capacityOf = (claims: readonly number[]): Capacity => {
    const [largest = 0, ...others] = claims.filter((bytes) => bytes > 0).sort((a, b) => b - a);
    return { totalBytes: Math.min(largest, MAX_LEAD * (others[0] ?? Infinity)) + sumOf(others), maxBytes: largest };
  };
  return {
    hosts: hosts.length,
    own: capacityOf(hosts.map(({ capacityBytes }) => capacityBytes)),
    withBases: capacityOf(hosts.map(({ capacityWithBasesBytes }) => capacityWithBasesBytes)),
  };
}

/** The most that some copies of one project can make the hosts of a group keep. */
class Share {
  readonly #capacity: GroupCapacity;
  #ownBytes = 0;
  #baseBytes = 0;
  /** The number of hosts for which each base pack is paid. */
  readonly #paid = new Map<PackId, number>();

  constructor(capacity: GroupCapacity) {
    this.#capacity = capacity;
  }

  /** Returns the cost of all copies so far. */
  add(snapshot: Wish['snapshot']): Pick<ChargedReplica<unknown>, 'shareBytes' | 'sharePart'> {
    const { own, withBases } = this.#capacity;
    // What fits on no host costs nothing.
    if (snapshot.bytes <= own.maxBytes) this.#charge(snapshot);
    const shareBytes = this.#ownBytes + this.#baseBytes;
    const partOf = (bytes: number, { totalBytes }: Capacity): number => (bytes > 0 ? bytes / totalBytes : 0);
    return { shareBytes, sharePart: Math.max(partOf(this.#ownBytes, own), partOf(shareBytes, withBases)) };
  }

  /** Each copy can bring its base packs to a further host. */
  #charge({ bytes, basePacks, baseBytes }: Wish['snapshot']): void {
    const { hosts, withBases } = this.#capacity;
    this.#ownBytes += bytes;
    if (!keepsBase(baseBytes, withBases.maxBytes)) return;
    for (const [pack, packBytes] of basePacks) {
      const paid = this.#paid.get(pack) ?? 0;
      if (paid < hosts) this.#baseBytes += packBytes;
      this.#paid.set(pack, paid + 1);
    }
  }
}
