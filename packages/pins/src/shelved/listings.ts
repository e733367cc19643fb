/** What a seeder knows about the pins of shelved snapshots on each compute host. */
import type { ImageRef, PeerId } from '@quarry/content';
import { createSemaphore, errorCode } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import type { FollowDeps } from '../cluster/follow-pins.ts';
import type { PinAnswer, PinRequest, PinStatus } from '../pin.ts';
import type { ReplicaHost } from './replica-facts.ts';

export interface Listing {
  host: ReplicaHost;
  isConnected: boolean;
  pins: ReadonlyMap<ImageRef, PinStatus>;
  /** See `PinAnswer.capacityBytes`. Pins of images that the seeder does not know are subtracted. */
  capacityBytes: number;
  capacityWithBasesBytes: number;
  isVacating: boolean;
  /** The pinned images that the seeder does not know. */
  unknownImages: readonly ImageRef[];
  /** The last answer. The fields above come from it. */
  answer: PinAnswer | undefined;
  /** Whether the host has answered the last request. */
  isAnswering: boolean;
  /** Times of `Clock.now`. */
  answeredAtMs: number;
  dueAtMs: number;
}

export interface Listings {
  /** Takes the hosts that are connected now. Returns them, and those that have left a short time ago. */
  update(hosts: readonly ReplicaHost[]): readonly Listing[];
  /** Counts the pins of the images that the seeder has got to know since their hosts have answered. */
  recognize(): void;
  all(): readonly Listing[];
  find(host: PeerId): Listing | undefined;
  /** A host that is no member at the moment counts as one that has just left. */
  findOrAdd(host: PeerId): Listing;
  /** Sends changes to a host, and takes its list from the answer. Rejects only with the signal's reason. */
  exchange(listing: Listing, changes: Partial<PinRequest>, options: Abortable): Promise<void>;
}

export interface ListingsDeps extends FollowDeps {
  /** Whether Glance has shown the image to this seeder. A host can invent pins. */
  readonly isKnown: (image: ImageRef) => boolean;
  /** A banned or removed host does not come back, so its copies stop counting at once. */
  readonly isExpelled: (peer: PeerId) => boolean;
}

const LIST_EVERY_MS = 60_000;
/** The copies of a host count for this time after its last answer, so that a reboot moves no data. */
export const ABSENCE_MS = 600_000;
const MAX_HOSTS_AT_ONCE = 16;

export function createListings({ requestPins, isKnown, isExpelled, clock, logger }: ListingsDeps): Listings {
  const listings = new Map<PeerId, Listing>();
  const slots = createSemaphore(MAX_HOSTS_AT_ONCE);

  const take = (listing: Listing, answer: PinAnswer): void => {
    const { pins: all, capacityBytes = Infinity, capacityWithBasesBytes = capacityBytes } = answer;
    const pins = all.filter(({ owner, state }) => owner === 'shelve' && state !== 'refused' && state !== 'ending');
    const { known = [], unknown = [] } = Object.groupBy(pins, ({ image }) => (isKnown(image) ? 'known' : 'unknown'));
    listing.pins = new Map(known.map((status) => [status.image, status]));
    const unknownBytes = unknown.reduce((sum, { wantedBytes }) => sum + wantedBytes, 0);
    listing.capacityBytes = Math.max(0, capacityBytes - unknownBytes);
    listing.capacityWithBasesBytes = Math.max(0, capacityWithBasesBytes - unknownBytes);
    listing.unknownImages = unknown.map(({ image }) => image);
    listing.answer = answer;
    if (known.some(({ state }) => state === 'filling')) listing.dueAtMs = clock.now();
  };
  const findOrAdd = (peer: PeerId): Listing => {
    const listing = listings.get(peer) ?? newListing(peer);
    listings.set(peer, listing);
    return listing;
  };
  return {
    update(hosts) {
      for (const peer of listings.keys()) if (isExpelled(peer)) listings.delete(peer);
      for (const listing of listings.values()) listing.isConnected = false;
      for (const host of hosts) Object.assign(findOrAdd(host.peer), { host, isConnected: true });
      for (const [peer, listing] of listings) {
        if (!listing.isConnected) listing.dueAtMs = -Infinity; // an absent host is asked as soon as it is back
        if (clock.now() - listing.answeredAtMs <= ABSENCE_MS) continue;
        if (listing.isConnected) Object.assign(listing, { pins: new Map(), answer: undefined });
        else listings.delete(peer);
      }
      return [...listings.values()];
    },
    recognize() {
      for (const listing of listings.values())
        if (listing.answer && listing.unknownImages.some(isKnown)) take(listing, listing.answer);
    },
    all: () => [...listings.values()],
    find: (host) => listings.get(host),
    findOrAdd,
    async exchange(listing, changes, { signal }) {
      const { peer } = listing.host;
      listing.dueAtMs = clock.now() + LIST_EVERY_MS;
      try {
        const answer = await slots.run(() => requestPins(peer, { ...changes, isListing: true }, { signal }));
        take(listing, answer);
        listing.isVacating = answer.isVacating === true;
        listing.answeredAtMs = clock.now();
        listing.isAnswering = true;
      } catch (error) {
        signal.throwIfAborted();
        listing.isAnswering = false;
        logger.debug('a host did not list its pins', { peer, code: errorCode(error) });
      }
    },
  };
}

function newListing(peer: PeerId): Listing {
  return {
    host: { peer, zone: '', group: undefined },
    isConnected: false,
    pins: new Map(),
    capacityBytes: 0,
    capacityWithBasesBytes: 0,
    isVacating: false,
    unknownImages: [],
    answer: undefined,
    isAnswering: true,
    answeredAtMs: -Infinity,
    dueAtMs: -Infinity,
  };
}
