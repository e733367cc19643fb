/** Translates the lists of the hosts into the facts of the decision. Pure. */
import type { ImageRef } from '@quarry/content';
import { renewedHome } from '../groups.ts';
import type { Holder } from '../groups.ts';
import type { PinStatus, ShelvedOn, WantedPin } from '../pin.ts';
import type { Copy, HostRoom, Snapshot } from './copy-facts.ts';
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

export function roomOf({ host, roomBytes, roomWithBasesBytes, isConnected, isAnswering }: Listing): HostRoom {
  return { ...host, roomBytes, roomWithBasesBytes, isAvailable: isConnected && isAnswering };
}

export function copyOf({ listing, pin: { state } }: ListedPin): Copy {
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

/** The host of the offer counts only if no host has a pin. */
export function holdersIn(pins: readonly ListedPin[], offer: Holder | undefined): readonly Holder[] {
  if (pins.length === 0 && offer) return [offer];
  return pins.map(({ listing, pin }) => ({ host: listing.host.peer, shelvedOn: pin.shelvedOn }));
}

/** Whether a host in the snapshot's group has a pin from the time before that group. */
export function hasOldHome({ listing, pin }: ListedPin, home: ShelvedOn | undefined): boolean {
  return listing.host.group === home?.group && renewedHome(pin.shelvedOn, home) !== pin.shelvedOn;
}
