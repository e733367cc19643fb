/** Ranks replicas by priority, which determines which ones are kept when capacity is short. */
import type { PackId } from '@quarry/content';
import { sumOf } from '../host/decide-space.ts';
import { keepsBase } from '../pin.ts';
import type { HostCapacity, Snapshot } from './replica-facts.ts';

/**
 * Priority tiers, in the order in which they receive capacity. Replicas from the first two tiers are demoted to
 * `beyondHalf` if they exceed their project's allowance, which is normally half of the group's capacity.
 */
export const tiers = { lastDay: 0, recentFirst: 1, beyondHalf: 2, recentExtra: 3, old: 4 } as const;

const DAY_MS = 86_400_000;
const HALF = 1 / 2;
/**
 * The largest capacity in a group is capped at this multiple of the second largest, because a host can report any
 * value.
 */
const MAX_LEAD = 2;

type Ranked = 'secret' | 'project' | 'group' | 'bytes' | 'basePacks' | 'baseBytes' | 'ageMs' | 'isRecent';

export interface ReplicaDemand {
  readonly snapshot: Pick<Snapshot, Ranked>;
  /** The number of replicas that the snapshot should have and is able to obtain. */
  readonly count: number;
}

export interface RankedReplica<T> {
  readonly demand: T;
  /** 0 for the snapshot's first replica. */
  readonly index: number;
  readonly tier: number;
}

/**
 * Sorts all desired replicas, highest priority first. Within a tier, the project with the fewest bytes so far receives
 * the next replica (max-min fairness). Within a project, first replicas precede additional ones, and newer snapshots
 * precede older ones. Evicting from the end of the list therefore removes the oldest snapshot of the largest consumer.
 */
export function rankReplicas<T extends ReplicaDemand>(
  demands: readonly T[],
  hosts: readonly HostCapacity[],
): readonly RankedReplica<T>[] {
  const newestFirst = demands.toSorted(
    ({ snapshot: a }, { snapshot: b }) => a.ageMs - b.ageMs || (a.secret < b.secret ? -1 : 1),
  );
  const replicas = newestFirst
    .flatMap((demand) =>
      Array.from({ length: demand.count }, (_, index) => ({ demand, index, tier: tierOf(demand.snapshot, index) })),
    )
    .sort((a, b) => a.tier - b.tier || a.index - b.index);
  const hostsOf = Map.groupBy(hosts, ({ group }) => group);
  const charged = Array.from(Map.groupBy(replicas, ({ demand }) => demand.snapshot.group)).flatMap(([group, ofGroup]) =>
    chargeProjects(ofGroup, group === undefined ? UNKNOWN_CAPACITY : capacityOfGroup(hostsOf.get(group) ?? [])),
  );
  return charged.sort((a, b) => a.tier - b.tier || a.shareBytes - b.shareBytes);
}

/** A replica, with the cumulative cost of its project's replicas up to and including this one. */
interface ChargedReplica<T> extends RankedReplica<T> {
  readonly shareBytes: number;
  /** The cumulative cost as a fraction of the group's capacity. It can exceed 1. */
  readonly shareFraction: number;
}

/** Walks one group's replicas in priority order, and demotes those that exceed their project's allowance. */
function chargeProjects<T extends ReplicaDemand>(
  replicas: readonly RankedReplica<T>[],
  capacity: GroupCapacity,
): ChargedReplica<T>[] {
  const projects = Array.from(Map.groupBy(replicas, ({ demand }) => demand.snapshot.project).values(), (ofProject) => {
    const share = new Share(capacity);
    const charged = ofProject.map((replica) => ({ ...replica, ...share.add(replica.demand.snapshot) }));
    const fractionUpTo = (tier: number): number =>
      charged.findLast((replica) => replica.tier <= tier)?.shareFraction ?? 0;
    return { charged, lastDayFraction: fractionUpTo(tiers.lastDay), recentFraction: fractionUpTo(tiers.recentFirst) };
  });
  const totalFraction = sumOf(projects.map(({ recentFraction }) => recentFraction));
  return projects.flatMap(({ charged, lastDayFraction, recentFraction }) => {
    // Once a project's snapshots from the last 24 hours exceed half of the capacity, each further shelve could evict
    // other projects' replicas on yet another host. To stop this, its allowance drops to 0 when the other projects
    // together use no more than half.
    const allowance = lastDayFraction > HALF && totalFraction - recentFraction <= HALF ? 0 : HALF;
    return charged.map((replica) =>
      replica.shareFraction > allowance ? { ...replica, tier: Math.max(replica.tier, tiers.beyondHalf) } : replica,
    );
  });
}

/** Returns a replica's tier based on the snapshot's age, before any project allowance is applied. */
export function tierOf(snapshot: Pick<Snapshot, 'ageMs' | 'isRecent'>, index: number): number {
  if (!snapshot.isRecent) return tiers.old;
  if (snapshot.ageMs <= DAY_MS) return tiers.lastDay;
  return index === 0 ? tiers.recentFirst : tiers.recentExtra;
}

interface Capacity {
  readonly totalBytes: number;
  /** The capacity of the largest host. */
  readonly maxBytes: number;
}

/** The combined capacity of a group's hosts, without and with base images. See `HostCapacity`. */
interface GroupCapacity {
  readonly hosts: number;
  readonly own: Capacity;
  readonly withBases: Capacity;
}

const UNLIMITED: Capacity = { totalBytes: Infinity, maxBytes: Infinity };
/** A snapshot without a group receives no new replicas, so it can only keep the space that it already occupies. */
const UNKNOWN_CAPACITY: GroupCapacity = { hosts: Infinity, own: UNLIMITED, withBases: UNLIMITED };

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

/** Accumulates the worst-case storage that one project's replicas can consume on the hosts of a group. */
class Share {
  readonly #capacity: GroupCapacity;
  #ownBytes = 0;
  #baseBytes = 0;
  /** For each base image pack, the number of hosts for which the project has been charged. */
  readonly #chargedHosts = new Map<PackId, number>();

  constructor(capacity: GroupCapacity) {
    this.#capacity = capacity;
  }

  /** Adds a replica, and returns the cumulative cost of all replicas added so far. */
  add(snapshot: ReplicaDemand['snapshot']): Pick<ChargedReplica<unknown>, 'shareBytes' | 'shareFraction'> {
    const { own, withBases } = this.#capacity;
    // A snapshot that is too large for every host is never stored, so it is not charged.
    if (snapshot.bytes <= own.maxBytes) this.#charge(snapshot);
    const shareBytes = this.#ownBytes + this.#baseBytes;
    const fractionOf = (bytes: number, { totalBytes }: Capacity): number => (bytes > 0 ? bytes / totalBytes : 0);
    return { shareBytes, shareFraction: Math.max(fractionOf(this.#ownBytes, own), fractionOf(shareBytes, withBases)) };
  }

  /**
   * Charges base image packs once per replica, up to the number of hosts, because each replica may place them on
   * another host.
   */
  #charge({ bytes, basePacks, baseBytes }: ReplicaDemand['snapshot']): void {
    const { hosts, withBases } = this.#capacity;
    this.#ownBytes += bytes;
    if (!keepsBase(baseBytes, withBases.maxBytes)) return;
    for (const [pack, packBytes] of basePacks) {
      const chargedHosts = this.#chargedHosts.get(pack) ?? 0;
      if (chargedHosts < hosts) this.#baseBytes += packBytes;
      this.#chargedHosts.set(pack, chargedHosts + 1);
    }
  }
}
