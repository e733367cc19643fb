/** Derives from a placement decision which snapshots of a draining host are still moving, and which cannot move. */
import type { ImageRef, PeerId } from '@quarry/content';
import type { HostCapacity } from './replica-facts.ts';
import type { ReplicaChange } from './decide-replicas.ts';
import { capacityOf, type KnownSnapshot } from './listed-pins.ts';
import type { Listing } from './listings.ts';

/** The result of the most recent placement round on the deciding seeder. */
export interface Decision {
  readonly snapshots: ReadonlyMap<ImageRef, readonly KnownSnapshot[]>;
  readonly changes: ReadonlyMap<KnownSnapshot, ReplicaChange<KnownSnapshot>>;
  /** The hosts that were vacating in that round. */
  readonly drainedHosts: ReadonlySet<PeerId>;
  /** False while hosts may still be reconnecting after the seeder's startup. The seeder adds no replicas until then. */
  readonly hasSeenHosts: boolean;
}

export interface Moves {
  /** The snapshots for which the host is still needed as a source, or whose pin the seeder is about to remove. */
  readonly moving: readonly ImageRef[];
  /** The snapshots that no other host can currently accept. They stay on the draining host. */
  readonly unplaced: readonly ImageRef[];
}

/** What a draining host needs to know about the other hosts. */
export interface HostStates {
  /** The hosts that are about to leave the cluster, whose data does not count as a lasting replica. */
  readonly drainedHosts: readonly PeerId[];
  /** Whether hosts may still be reconnecting after the seeder's startup. */
  readonly isAwaitingHosts: boolean;
}

export function decisionOf(
  snapshots: readonly KnownSnapshot[],
  changes: readonly ReplicaChange<KnownSnapshot>[],
  hosts: readonly HostCapacity[],
  hasSeenHosts: boolean,
): Decision {
  return {
    snapshots: Map.groupBy(snapshots, ({ image }) => image),
    changes: new Map(changes.map((change) => [change.snapshot, change])),
    drainedHosts: new Set(hosts.flatMap(({ peer, isVacating }) => (isVacating ? peer : []))),
    hasSeenHosts,
  };
}

/**
 * Classifies a draining host's snapshots as moving or unplaced. `offered` lists the snapshots that the host has just
 * uploaded but refused to pin.
 */
export function findMoves(decision: Decision | undefined, listing: Listing, offered: readonly ImageRef[]): Moves {
  const { peer } = listing.host;
  const stateOf = (image: ImageRef): keyof Moves | 'moved' => {
    if (!decision?.drainedHosts.has(peer)) return 'moving';
    const known = decision.snapshots.get(image) ?? [];
    const pinned = known.find(({ replicas }) => replicas.some(({ host }) => host === peer));
    const snapshot = pinned ?? known.find(({ wanted }) => wanted !== undefined);
    if (!snapshot) return listing.unknownImages.includes(image) && decision.hasSeenHosts ? 'unplaced' : 'moving';
    const { add = [], remove = [] } = decision.changes.get(snapshot) ?? {};
    const pins = snapshot.pins.filter((listed) => capacityOf(listed.listing).isAvailable);
    const hasOtherHost = pins.some((listed) => listed.pin.state === 'complete' && !listed.listing.isVacating);
    if (!pinned && hasOtherHost) return 'moved';
    if (add.length > 0 || remove.includes(peer) || pins.some(({ pin }) => pin.state === 'filling')) return 'moving';
    return decision.hasSeenHosts ? 'unplaced' : 'moving';
  };
  const images = new Set([...listing.pins.keys(), ...listing.unknownImages, ...offered]);
  const { moving = [], unplaced = [] } = Object.groupBy(images, stateOf);
  return { moving, unplaced };
}
