/** What a host and the tracker send each other about images. A topic is a locator, or the digest of a public name. */
import type { ImageLocator, PeerId } from '@quarry/content';
import { pb } from '@quarry/network/messages';
import { channelNumbers } from '../service.ts';
import type { Channel } from '../service.ts';

/** The most items in each list of one update or notice. */
export const MAX_IMAGE_ITEMS = 1024;
/** The most hosts in each list of an answer, and the most tombstones. */
export const MAX_ANSWERED = 128;

export interface Announcement {
  readonly topic: string;
  /** Whether the host has a record of the image that a seeder has signed. */
  readonly hasRecord: boolean;
}

/** Only a host with the key of the image can verify `signed`. The tracker does not read it. */
export interface RelayedTombstone {
  readonly locator: ImageLocator;
  readonly signed: Uint8Array;
}

export interface Lookup {
  readonly id: number;
  readonly topic: string;
  /** `few` holders and a parent, `many` holders, only the `parent` for a pack, or only `tombstones`. */
  readonly wants: 'few' | 'many' | 'parent' | 'tombstones';
}

export interface LookupAnswer {
  readonly id: number;
  /** The seeders that have the image. */
  readonly seeders: readonly PeerId[];
  /** Other hosts that have announced the image. */
  readonly holders: readonly PeerId[];
  /** An earlier requester. It is fetching the same manifest and descriptors. */
  readonly parent: PeerId | undefined;
  readonly tombstones: readonly Uint8Array[];
  /** A lookup of `many` would return further hosts. */
  readonly hasMore: boolean;
  /** The tracker is settling, or the host asks too often. It should ask again. */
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
const hosts = pb.repeated(pb.peerId, MAX_ANSWERED);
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
  tombstones: [5, pb.repeated(signed, MAX_ANSWERED)],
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
