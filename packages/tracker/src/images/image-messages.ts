/** Image messages between a host and the tracker. A topic is an image locator or the digest of a public image name. */
import type { ImageLocator, PeerId } from '@quarry/content';
import { pb } from '@quarry/network/messages';
import { channelNumbers } from '../service.ts';
import type { Channel } from '../service.ts';

/** Maximum number of items in each list of an update or notice. */
export const MAX_IMAGE_ITEMS = 1024;
/** Maximum number of hosts in each list of a lookup response, and of tombstones in it. */
export const MAX_LOOKUP_RESULTS = 128;

export interface Announcement {
  readonly topic: string;
  /** Whether the host has a seeder-signed record for the image. */
  readonly hasRecord: boolean;
}

/** `signed` is opaque to the tracker, because only a host that has the image's key can verify it. */
export interface RelayedTombstone {
  readonly locator: ImageLocator;
  readonly signed: Uint8Array;
}

export interface Lookup {
  readonly id: number;
  readonly topic: string;
  /**
   * What to return: `few` (a few holders and a parent), `many` (more holders), `parent` (only a parent, for a pack) or
   * `tombstones` (only tombstones). See `LookupAnswer.parent`.
   */
  readonly wants: 'few' | 'many' | 'parent' | 'tombstones';
}

export interface LookupAnswer {
  readonly id: number;
  /** The seeders that have the image. */
  readonly seeders: readonly PeerId[];
  /** Other hosts that have announced the image. */
  readonly holders: readonly PeerId[];
  /** A host that made this lookup earlier and is fetching the same manifest and descriptors. */
  readonly parent: PeerId | undefined;
  readonly tombstones: readonly Uint8Array[];
  /** Whether there are more holders than listed. A `many` lookup returns more of them. */
  readonly hasMore: boolean;
  /**
   * True if the tracker has just taken over and is still waiting for hosts, or if the requester is rate limited. The
   * requester should retry.
   */
  readonly isIncomplete: boolean;
}

export interface ImageUpdate {
  readonly tombstones: readonly RelayedTombstone[];
  readonly announcements: readonly Announcement[];
  readonly lookups: readonly Lookup[];
}

export interface ImageNotice {
  readonly tombstones: readonly RelayedTombstone[];
  readonly answer: LookupAnswer | undefined;
}

const signed = pb.bytes(256);
const hosts = pb.repeated(pb.peerId, MAX_LOOKUP_RESULTS);
const tombstone = pb.message<RelayedTombstone>('RelayedTombstone', { locator: [1, pb.id()], signed: [2, signed] });
const announcement = pb.message<Announcement>('Announcement', {
  topic: [1, pb.id()],
  hasRecord: [2, pb.bool],
});
const lookup = pb.message<Lookup>('Lookup', {
  id: [1, pb.uint()],
  topic: [2, pb.id()],
  wants: [3, pb.oneOf(['few', 'many', 'parent', 'tombstones'])],
});
const answer = pb.message<LookupAnswer>('LookupAnswer', {
  id: [1, pb.uint()],
  seeders: [2, hosts],
  holders: [3, hosts],
  parent: [4, pb.optional(pb.peerId)],
  tombstones: [5, pb.repeated(signed, MAX_LOOKUP_RESULTS)],
  hasMore: [6, pb.bool],
  isIncomplete: [7, pb.bool],
});

export const imageChannel: Channel<ImageUpdate, ImageNotice> = {
  number: channelNumbers.images,
  update: pb.message<ImageUpdate>('ImageUpdate', {
    tombstones: [1, pb.repeated(tombstone, MAX_IMAGE_ITEMS)],
    announcements: [2, pb.repeated(announcement, MAX_IMAGE_ITEMS)],
    lookups: [3, pb.repeated(lookup, MAX_IMAGE_ITEMS)],
  }),
  notice: pb.message<ImageNotice>('ImageNotice', {
    tombstones: [1, pb.repeated(tombstone, MAX_IMAGE_ITEMS)],
    answer: [2, pb.optional(answer)],
  }),
};
