/** What a host and the tracker send each other about the host that reads a new image from its origin. */
import type { FinishedPack, ImageLocator, PackId, PeerId } from '@quarry/content';
import { pb } from '@quarry/network/messages';
import type { Message } from '@quarry/network/messages';
import { channelNumbers } from '../service.ts';
import type { Channel } from '../service.ts';

/** A report names at most this many packs: the latest ones. */
export const MAX_REPORTED_PACKS = 32;

/** The state of one caller on a host. It replaces the earlier update with this id. */
export interface ClaimUpdate {
  readonly id: number;
  readonly locator: ImageLocator;
  readonly state: 'ended' | 'waiting' | 'reading';
  /** From a waiter: it has given up on this reader. */
  readonly failed: PeerId | undefined;
  /** From a reader: a sealed `ReadReport`, or nothing. */
  readonly report: Uint8Array;
}

export interface ClaimNotice {
  readonly id: number;
  /** The host that reads for this caller. Undefined: the caller itself has the turn. */
  readonly reader: PeerId | undefined;
  /** To a waiter: the reader's latest sealed report, or nothing. */
  readonly report: Uint8Array;
  /** To a reader: other callers wait for it. */
  readonly isAwaited: boolean;
}

/** A reader sends this every second while others wait for it. The tracker cannot read it. */
export interface ReadReport {
  /** Rises with each report of a host, so that an old report is no sign of life. */
  readonly sequence: number;
  readonly packs: readonly FinishedPack[];
}

const pack = pb.message<FinishedPack>('FinishedPack', {
  id: [1, pb.id<PackId>()],
  secret: [2, pb.optional(pb.bytes(32))],
});

export const readReportMessage: Message<ReadReport> = pb.message<ReadReport>('ReadReport', {
  sequence: [1, pb.uint()],
  packs: [2, pb.repeated(pack, MAX_REPORTED_PACKS)],
});

const report = pb.bytes(4096);

export const claimChannel: Channel<ClaimUpdate, ClaimNotice> = {
  number: channelNumbers.claims,
  update: pb.message<ClaimUpdate>('ClaimUpdate', {
    id: [1, pb.uint()],
    locator: [2, pb.id<ImageLocator>()],
    state: [3, pb.oneOf(['ended', 'waiting', 'reading'])],
    failed: [4, pb.optional(pb.peerId)],
    report: [5, report],
  }),
  notice: pb.message<ClaimNotice>('ClaimNotice', {
    id: [1, pb.uint()],
    reader: [2, pb.optional(pb.peerId)],
    report: [3, report],
    isAwaited: [4, pb.bool],
  }),
};
