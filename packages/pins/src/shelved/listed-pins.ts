/** Translates the lists of the hosts into the facts of the decision. Pure. */
import type { ImageRef } from '@quarry/content';
import { renewedHome } from '../groups.ts';
import type { Holder } from '../groups.ts';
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
  /** Undefined if this seeder lacks the record. */
  readonly wanted: WantedPin | undefined;
}

export function capacityOf(listing: Listing): HostCapacity {
  const { host, capacityBytes, capacityWithBasesBytes, isVacating, isConnected, isAnswering } = listing;
  return { ...host, capacityBytes, capacityWithBasesBytes, isVacating, isAvailable: isConnected && isAnswering };
}

export function copyOf({ listing, pin: { state } }: ListedPin): Replica {
  return { host: listing.host.peer, state: state === 'complete' || state === 'failed' ? state : 'filling' };
}

/** A pin that this seeder cannot check. It counts for its host and not for a project, and can only be evicted. */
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
    copies: [copyOf(listed)],
    offer: 'none',
    mayAdd: false,
    unable: new Set(),
    pins: [listed],
    wanted: undefined,
  };
}

/** Whether the copy has begun at the store, while the host that has shelved the snapshot was unknown. */
export function isFromStore({ shelvedOn }: Holder): boolean {
  return shelvedOn?.host === '';
}

/** The best evidence of where a snapshot belongs: its pins, else what the seeder remembers, else copies from the store. */
export function holdersIn(pins: readonly ListedPin[], remembered: ShelvedOn | undefined): readonly Holder[] {
  const all = pins.map(({ listing, pin }) => ({ host: listing.host.peer, shelvedOn: pin.shelvedOn }));
  const withHost = all.filter((holder) => !isFromStore(holder));
  if (withHost.length > 0) return withHost;
  return remembered ? [{ host: remembered.host, shelvedOn: remembered }] : all;
}

/** Whether a host in the snapshot's group has a pin from the time before that group. */
export function hasOldHome({ listing, pin }: ListedPin, home: ShelvedOn | undefined): boolean {
  return listing.host.group === home?.group && renewedHome(pin.shelvedOn, home) !== pin.shelvedOn;
}
