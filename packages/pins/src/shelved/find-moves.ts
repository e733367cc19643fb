/** Finds out what a decision means for the snapshots of a host that is being drained. Pure. */
import type { ImageRef, PeerId } from '@quarry/content';
import type { HostCapacity } from './replica-facts.ts';
import type { ReplicaChange } from './decide-replicas.ts';
import { capacityOf, type KnownSnapshot } from './listed-pins.ts';
import type { Listing } from './listings.ts';

/** The last round of the seeder that decides. */
export interface Decision {
  readonly snapshots: ReadonlyMap<ImageRef, readonly KnownSnapshot[]>;
  readonly changes: ReadonlyMap<KnownSnapshot, ReplicaChange<KnownSnapshot>>;
  /** The hosts that were vacating in that round. */
  readonly drainedHosts: ReadonlySet<PeerId>;
  /** False while hosts may still return after a start of the seeder. It adds no copies until then. */
  readonly hasSeenHosts: boolean;
}

export interface Moves {
  /** The snapshots for which the host is still needed as a sender, or whose pin the seeder is about to end. */
  readonly moving: readonly ImageRef[];
  /** The snapshots that no other host can take now. The host keeps them. */
  readonly unplaced: readonly ImageRef[];
}

/** What a host that is being drained must know about the others. */
export interface HostStates {
  /** The hosts that are about to leave. What they have is no lasting copy. */
  readonly drainedHosts: readonly PeerId[];
  /** The opposite of `Decision.hasSeenHosts`. */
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

/** `offered`: the snapshots that the host has just uploaded, and whose pins it has refused. */
export function findMoves(decision: Decision | undefined, listing: Listing, offered: readonly ImageRef[]): Moves {
  const { peer } = listing.host;
  const stateOf = (image: ImageRef): keyof Moves | 'moved' => {
    if (!decision?.drainedHosts.has(peer)) return 'moving';
    const known = decision.snapshots.get(image) ?? [];
    const pinned = known.find(({ copies }) => copies.some(({ host }) => host === peer));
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
