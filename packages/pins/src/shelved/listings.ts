/** A seeder's view of the shelved-snapshot pins on each compute host. */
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
  /** `PinAnswer.capacityBytes`, minus the size of any pinned images that the seeder does not know. */
  capacityBytes: number;
  capacityWithBasesBytes: number;
  isVacating: boolean;
  /** The pinned images that the seeder does not know. */
  unknownImages: readonly ImageRef[];
  /** The host's most recent response, from which the fields above are derived. */
  answer: PinAnswer | undefined;
  /** Whether the host responded to the most recent request. */
  isAnswering: boolean;
  /** Both times are on the `Clock.now` timescale. */
  answeredAtMs: number;
  dueAtMs: number;
}

export interface Listings {
  /** Sets the currently connected hosts. Returns their listings, plus those of recently disconnected hosts. */
  update(hosts: readonly ReplicaHost[]): readonly Listing[];
  /** Reprocesses stored responses to include the pins of images that the seeder has discovered since they arrived. */
  recognize(): void;
  all(): readonly Listing[];
  find(host: PeerId): Listing | undefined;
  /** A host that is not currently a member is treated as recently disconnected. */
  findOrAdd(host: PeerId): Listing;
  /** Sends pin changes to a host, and updates its listing from the response. Rejects only with the signal's reason. */
  exchange(listing: Listing, changes: Partial<PinRequest>, options: Abortable): Promise<void>;
}

export interface ListingsDeps extends FollowDeps {
  /** Whether this seeder has seen the image in Glance. A malicious host can report fabricated pins. */
  readonly isKnown: (image: ImageRef) => boolean;
  /** A banned or removed host will not return, so its replicas stop counting immediately. */
  readonly isExpelled: (peer: PeerId) => boolean;
  /** Called when a host joins the cluster or accepts replicas again: after a restart, a drain or a cache failure. */
  readonly onJoined: (peer: PeerId) => void;
}

const LIST_EVERY_MS = 60_000;
/** A host's replicas still count for this long after its last response, so that a reboot does not move any data. */
export const ABSENCE_MS = 600_000;
const MAX_HOSTS_AT_ONCE = 16;

export function createListings(deps: ListingsDeps): Listings {
  const { requestPins, isKnown, isExpelled, onJoined, clock, logger } = deps;
  const listings = new Map<PeerId, Listing>();
  // Unapproved hosts queue separately, so that they cannot delay requests to approved hosts by responding slowly.
  const approvedSlots = createSemaphore(MAX_HOSTS_AT_ONCE);
  const unapprovedSlots = createSemaphore(MAX_HOSTS_AT_ONCE);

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
      for (const { peer, session } of hosts) {
        const listing = findOrAdd(peer);
        if (listing.isConnected && listing.host.session === session) continue;
        listing.dueAtMs = -Infinity; // it may have lost pins
        onJoined(peer);
      }
      for (const listing of listings.values()) listing.isConnected = false;
      for (const host of hosts) Object.assign(findOrAdd(host.peer), { host, isConnected: true });
      for (const [peer, listing] of listings) {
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
      const { peer, group } = listing.host;
      const slots = group === undefined ? unapprovedSlots : approvedSlots;
      listing.dueAtMs = clock.now() + LIST_EVERY_MS;
      try {
        const answer = await slots.run(() => requestPins(peer, { ...changes, isListing: true }, { signal }));
        take(listing, answer);
        if (listing.isVacating && !answer.isVacating) onJoined(peer);
        listing.isVacating = answer.isVacating === true;
        listing.answeredAtMs = clock.now();
        listing.isAnswering = true;
      } catch (error) {
        signal.throwIfAborted();
        listing.isAnswering = false;
        logger.debug('a host did not respond to a pin listing request', { peer, code: errorCode(error) });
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
