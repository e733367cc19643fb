/** Segment messages between a host and the tracker. The scheduler uses these types directly. */
import { MAX_SEGMENTS_PER_PACK } from '@quarry/content';
import type { PackId, PeerId } from '@quarry/content';
import { pb } from '@quarry/network/messages';
import type { Message } from '@quarry/network/messages';
import { channelNumbers } from '../service.ts';
import type { Channel } from '../service.ts';

/** The interval at which a host reports the progress of its running streams. */
export const REPORT_MS = 250;
/**
 * A download waits longer while the tracker reports that its image is spreading among other hosts. Such reports from an
 * untrusted tracker are honored only for this long, which is enough to cover a takeover.
 */
export const UNTRUSTED_SPREAD_MS = 5000;
/** Maximum number of items in each list of an update or notice. */
export const MAX_ITEMS = 2048;
/** The `share` value that represents an entire segment. */
export const WHOLE_SHARE = 255;

export interface SegmentId {
  readonly pack: PackId;
  readonly segment: number;
}

/** Everything that a host has of one pack. Replaces earlier reports for that pack. */
export interface PackHolding {
  readonly pack: PackId;
  readonly whole: readonly number[];
  /** The segments of which the host has only some chunks. */
  readonly partial: readonly number[];
}

/**
 * Everything that a host still needs of one pack. Replaces earlier reports for that pack. An empty list of segments
 * clears the need.
 */
export interface PackNeed {
  readonly pack: PackId;
  /** Uncompressed size of a typical segment in the pack. */
  readonly segmentBytes: number;
  /** In the order that the host needs them. Packs are ordered by when they were first reported. */
  readonly segments: readonly number[];
  /**
   * For each of `segments`, the fraction that the host will have after fetching only the chunks it needs: 1 to
   * `WHOLE_SHARE`.
   */
  readonly shares: readonly number[];
  /** For each of `segments`, the fraction that the host already has, in the same unit as `shares`. Defaults to 0. */
  readonly cachedShares?: readonly number[] | undefined;
  /** Whether the host can read the needed chunks from an origin. */
  readonly hasOrigin: boolean;
  /** Whether only background fetches want the pack, meaning that no user is waiting for it. */
  readonly isBackground?: boolean | undefined;
  /** The entries of `segments` on which a reader is blocked. */
  readonly urgent: readonly UrgentNeed[];
}

export interface UrgentNeed {
  readonly segment: number;
  /** The number of other chunks that a stream of the entire segment would deliver before the last urgent chunk. */
  readonly position: number;
}

export interface Assignment extends SegmentId {
  /** Undefined if the source is the origin. */
  readonly source: PeerId | undefined;
  /**
   * Whether to fetch the entire segment instead of only the needed chunks, because other hosts will read it from this
   * host.
   */
  readonly isWhole: boolean;
  /**
   * Whether the source has only part of the segment and will not receive the rest. If so, do not wait for its missing
   * chunks.
   */
  readonly isFromPart?: boolean | undefined;
}

/** Progress of a running stream. A tracker that has just taken over adopts streams that it did not assign. */
export interface StreamProgress extends Omit<Assignment, 'isFromPart'> {
  /** How much of the requested data has arrived, including chunks from earlier streams: 0 to 1000. */
  readonly permille: number;
  /** The first chunk not yet delivered, relative to the start of the segment. Defaults to 0. */
  readonly position?: number | undefined;
  /** Whether the host's own download limit has held the stream back since the last report. */
  readonly isThrottled?: boolean | undefined;
}

export interface StreamEnd extends SegmentId {
  readonly source: PeerId | undefined;
  /**
   * - `whole`: the host has the complete segment and no longer needs it.
   * - `partial`: the host has all the chunks that it needs, but not the complete segment.
   * - `absent`, `failed`, `corrupt`: see `SegmentResult`. The host still needs the segment.
   * - `dropped`: the host no longer needs the segment, has paused it, or cannot cache it.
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
  /** Streams to stop. Their segments are still needed and will be assigned again. */
  readonly cancelled: readonly SegmentId[];
  /** Streams to start now. An assignment replaces any running stream for the same segment. */
  readonly assigned: readonly Assignment[];
  /** Segments that no host has supplied and that this host cannot read from an origin. The need stays registered. */
  readonly unavailable: readonly SegmentId[];
  /** Sent about once per second to a waiting host while other hosts are receiving packs that it needs. */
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
  isThrottled: [7, pb.optional(pb.bool)],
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
