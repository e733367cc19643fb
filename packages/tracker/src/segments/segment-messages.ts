/** What a host and the tracker tell each other about segments. The scheduler uses these types directly. */
import { MAX_SEGMENTS_PER_PACK } from '@quarry/content';
import type { PackId, PeerId } from '@quarry/content';
import { pb } from '@quarry/network/messages';
import type { Message } from '@quarry/network/messages';
import { channelNumbers } from '../service.ts';
import type { Channel } from '../service.ts';

/** A host with running streams reports their progress at this interval. */
export const REPORT_MS = 250;
/**
 * A download waits longer while its image spreads. It believes that of an untrusted tracker only for this time, which
 * is enough to make up for a takeover.
 */
export const UNTRUSTED_SPREAD_MS = 5000;
/** The most items in each list of one update or notice. */
export const MAX_ITEMS = 2048;
/** A need of this share is a need of the whole segment. */
export const WHOLE_SHARE = 255;

export interface SegmentId {
  readonly pack: PackId;
  readonly segment: number;
}

/** All that a host has of a pack. It replaces earlier reports of the pack. */
export interface PackHolding {
  readonly pack: PackId;
  readonly whole: readonly number[];
  /** Segments of which the host has some chunks. */
  readonly partial: readonly number[];
}

/** All that a host still needs of a pack. It replaces earlier reports of the pack. No segments: it needs nothing. */
export interface PackNeed {
  readonly pack: PackId;
  /** Plain size of a usual segment of the pack. */
  readonly segmentBytes: number;
  /** In the order in which the host needs them. Packs are needed in the order of their first report. */
  readonly segments: readonly number[];
  /** For each of `segments`, how much of it the host will have if it takes only what it needs: 1 to `WHOLE_SHARE`. */
  readonly shares: readonly number[];
  /** For each of `segments`, how much of it the host has already, in the unit of `shares`. Default: nothing. */
  readonly cachedShares?: readonly number[] | undefined;
  /** Whether the host can read the needed chunks from an origin. */
  readonly hasOrigin: boolean;
  /** Whether only background fetches want the pack, so that no user waits for it. */
  readonly isBackground?: boolean | undefined;
  /** The entries of `segments` for which a reader waits. */
  readonly urgent: readonly UrgentNeed[];
}

export interface UrgentNeed {
  readonly segment: number;
  /** The number of other chunks that a stream of the whole segment brings before it has brought the urgent ones. */
  readonly position: number;
}

export interface Assignment extends SegmentId {
  /** Undefined: the origin. */
  readonly source: PeerId | undefined;
  /** Take all chunks of the segment, not only the needed ones, because other hosts will read them from here. */
  readonly isWhole: boolean;
  /** The source has only a part of the segment, and will not get the rest. Do not wait for chunks that it lacks. */
  readonly isFromPart?: boolean | undefined;
}

/** A stream that runs. A tracker that has not assigned it, because it has just taken over, adopts it. */
export interface StreamProgress extends Omit<Assignment, 'isFromPart'> {
  /** How much of what the stream is to bring is here, including chunks from earlier streams: 0 to 1000. */
  readonly permille: number;
  /** The first chunk that the stream has yet to bring, counted from the start of the segment. Default: 0. */
  readonly position?: number | undefined;
}

export interface StreamEnd extends SegmentId {
  readonly source: PeerId | undefined;
  /**
   * - `whole`: the host has the whole segment, and needs nothing of it any more.
   * - `partial`: it has all chunks that it needs, but not the whole segment.
   * - `absent`, `failed`, `corrupt`: see `SegmentResult`. The host still needs the segment.
   * - `dropped`: the host does not need the segment any more, has paused it, or cannot cache it.
   */
  readonly outcome: 'failed' | 'whole' | 'partial' | 'absent' | 'corrupt' | 'dropped';
}

/** The tracker applies the lists in this order. */
export interface SegmentUpdate {
  readonly ended: readonly StreamEnd[];
  readonly holdings: readonly PackHolding[];
  readonly needs: readonly PackNeed[];
  readonly progress: readonly StreamProgress[];
}

export interface SegmentNotice {
  /** Stop these streams. The segments are still needed, and will be assigned again. */
  readonly cancelled: readonly SegmentId[];
  /** Start these streams now. An assignment replaces a running stream of the same segment. */
  readonly assigned: readonly Assignment[];
  /** No host has given these segments, and this host cannot read them from an origin. The need remains. */
  readonly unavailable: readonly SegmentId[];
  /** Sent about once a second to a host that waits, while other hosts receive packs that it needs. */
  readonly isSpreading: boolean;
}

const pack = pb.id<PackId>();
const segment = pb.uint(MAX_SEGMENTS_PER_PACK - 1);
const segments = pb.smallNumbers(MAX_SEGMENTS_PER_PACK - 1, MAX_SEGMENTS_PER_PACK);
const idFields = { pack: [1, pack], segment: [2, segment] } as const;
const streamFields = { ...idFields, source: [3, pb.optional(pb.peerId)] } as const;
const assignmentFields = { ...streamFields, isWhole: [4, pb.bool] } as const;
const segmentId = pb.message<SegmentId>('SegmentId', idFields);

export const packHoldingMessage: Message<PackHolding> = pb.message<PackHolding>('PackHolding', {
  pack: [1, pack],
  whole: [2, segments],
  partial: [3, segments],
});
const MAX_POSITION = 256;
const urgentNeed = pb.message<UrgentNeed>('UrgentNeed', {
  segment: [1, segment],
  position: [2, pb.uint(MAX_POSITION)],
});
const shares = pb.smallNumbers(WHOLE_SHARE, MAX_SEGMENTS_PER_PACK);
const packNeed = pb.message<PackNeed>('PackNeed', {
  pack: [1, pack],
  segmentBytes: [2, pb.uint(2 ** 26)],
  segments: [3, segments],
  shares: [4, shares],
  hasOrigin: [5, pb.bool],
  cachedShares: [6, pb.optional(shares)],
  urgent: [7, pb.repeated(urgentNeed, MAX_SEGMENTS_PER_PACK)],
  isBackground: [8, pb.optional(pb.bool)],
});
const streamEnd = pb.message<StreamEnd>('StreamEnd', {
  ...streamFields,
  outcome: [4, pb.oneOf(['failed', 'whole', 'partial', 'absent', 'corrupt', 'dropped'])],
});
const progress = pb.message<StreamProgress>('StreamProgress', {
  ...assignmentFields,
  permille: [5, pb.uint(1000)],
  position: [6, pb.optional(pb.uint(MAX_POSITION))],
});

const assignment = pb.message<Assignment>('Assignment', { ...assignmentFields, isFromPart: [5, pb.optional(pb.bool)] });

export const segmentChannel: Channel<SegmentUpdate, SegmentNotice> = {
  number: channelNumbers.segments,
  update: pb.message<SegmentUpdate>('SegmentUpdate', {
    ended: [1, pb.repeated(streamEnd, MAX_ITEMS)],
    holdings: [2, pb.repeated(packHoldingMessage, MAX_ITEMS)],
    needs: [3, pb.repeated(packNeed, MAX_ITEMS)],
    progress: [4, pb.repeated(progress, MAX_ITEMS)],
  }),
  notice: pb.message<SegmentNotice>('SegmentNotice', {
    cancelled: [1, pb.repeated(segmentId, MAX_ITEMS)],
    assigned: [2, pb.repeated(assignment, MAX_ITEMS)],
    unavailable: [3, pb.repeated(segmentId, MAX_ITEMS)],
    isSpreading: [4, pb.bool],
  }),
};
