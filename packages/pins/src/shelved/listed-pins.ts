/** Converts the pin listings reported by hosts into inputs for replica placement. */
import type { ImageRef } from '@quarry/content';
import { isFromStore, renewedHome } from '../groups.ts';
import type { Holder, HostGroups } from '../groups.ts';
import type { PinStatus, ShelvedOn, WantedPin } from '../pin.ts';
import type { Replica, HostCapacity, Snapshot } from './replica-facts.ts';
import type { Listing } from './listings.ts';

export interface ListedPin {
  readonly listing: Listing;
  readonly pin: PinStatus;
}

export interface KnownSnapshot extends Snapshot {
  readonly image: ImageRef;
  readonly pins: readonly ListedPin[];
  /** The pin to request for a new replica. Undefined if this seeder does not have the image record. */
  readonly wanted: WantedPin | undefined;
}

export function capacityOf(listing: Listing): HostCapacity {
  const { host, capacityBytes, capacityWithBasesBytes, isVacating, isConnected, isAnswering } = listing;
  return { ...host, capacityBytes, capacityWithBasesBytes, isVacating, isAvailable: isConnected && isAnswering };
}

export function replicaOf({ listing, pin: { state } }: ListedPin): Replica {
  return { host: listing.host.peer, state: state === 'complete' || state === 'failed' ? state : 'filling' };
}

/**
 * Represents a reported pin that this seeder cannot verify. It is charged to its host instead of a project, and can be
 * evicted but never replicated.
 */
export function unprovenSnapshotOf(listed: ListedPin, age: Pick<Snapshot, 'ageMs' | 'isRecent'>): KnownSnapshot {
  const { listing, pin } = listed;
  return {
    image: pin.image,
    secret: pin.manifest,
    project: listing.host.peer,
    bytes: pin.wantedBytes,
    basePacks: new Map(),
    baseBytes: 0,
    ...age,
    group: undefined,
    firstHost: undefined,
    replicas: [replicaOf(listed)],
    offer: 'none',
    mayAdd: false,
    unable: new Set(),
    pins: [listed],
    wanted: undefined,
  };
}

/**
 * Returns those of a snapshot's pins that placement can rely on. A host that was never approved can report any pin, so
 * it counts only as the shelving host of a snapshot that no approved host holds.
 */
export function crediblePins(
  pins: readonly ListedPin[],
  hostList: Pick<HostGroups, 'lastGroupOf'>,
): readonly ListedPin[] {
  const approved = pins.filter(({ listing }) => hostList.lastGroupOf(listing.host.peer) !== undefined);
  if (approved.length > 0) return approved;
  return pins.map(({ listing, pin }) => ({
    listing,
    pin: { ...pin, shelvedOn: { host: listing.host.peer, group: '' } },
  }));
}

/**
 * Returns the holders from which `findHome` determines a snapshot's group. In order of preference: pins that identify
 * the shelving host, the shelving host that the seeder remembers, and replicas created from the Glance store.
 */
export function holdersIn(pins: readonly ListedPin[], remembered: ShelvedOn | undefined): readonly Holder[] {
  const all = pins.map(({ listing, pin }) => ({ host: listing.host.peer, shelvedOn: pin.shelvedOn }));
  const withHost = all.filter((holder) => !isFromStore(holder));
  if (withHost.length > 0) return withHost;
  return remembered ? [{ host: remembered.host, shelvedOn: remembered }] : all;
}

/** Whether a host in the snapshot's group holds a pin that predates the group assignment and needs to be renewed. */
export function hasOldHome({ listing, pin }: ListedPin, home: ShelvedOn | undefined): boolean {
  return listing.host.group === home?.group && renewedHome(pin.shelvedOn, home) !== pin.shelvedOn;
}
