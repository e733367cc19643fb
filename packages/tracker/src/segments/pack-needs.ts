/**
 * Pure functions that convert this host's chunk requests into needs for the tracker, and detect whether those have
 * changed.
 */
import { chunksPerSegment, packBytes, segmentChunks } from '@quarry/content';
import type { ChunkSet, PackDescriptor, PackId } from '@quarry/content';
import type { StreamRequest } from './stream-request.ts';
import { WHOLE_SHARE } from './segment-messages.ts';
import type { PackNeed } from './segment-messages.ts';
import { countInSegment } from './segment-sets.ts';

/** See `PackNeed`. */
export interface SegmentNeed {
  readonly segment: number;
  readonly share: number;
  readonly cachedShare: number;
  /** See `UrgentNeed.position`. Undefined if the need is not urgent. */
  readonly position: number | undefined;
  readonly hasStream: boolean;
}

export interface PackNeeds {
  readonly segments: readonly SegmentNeed[];
  readonly segmentBytes: number;
  readonly hasOrigin: boolean;
  readonly isBackground: boolean;
}

export const NO_NEEDS: PackNeeds = { segments: [], segmentBytes: 0, hasOrigin: false, isBackground: false };

/**
 * Computes `share` and `cachedShare` for a request of these chunks. Chunks received into memory never complete a
 * segment.
 */
export function sharesOf(
  { chunkCount }: PackDescriptor,
  segment: number,
  { chunks, isInMemory }: Pick<StreamRequest, 'chunks' | 'isInMemory'>,
  present: ChunkSet | undefined,
): Pick<SegmentNeed, 'share' | 'cachedShare'> {
  const { count } = segmentChunks(chunkCount, segment);
  const cached = present && !isInMemory ? countInSegment(present, segment) : 0;
  const shareOf = (part: number): number => Math.floor((WHOLE_SHARE * part) / count);
  const maxShare = isInMemory ? WHOLE_SHARE - 1 : WHOLE_SHARE;
  return { share: Math.max(1, Math.min(maxShare, shareOf(cached + chunks.length))), cachedShare: shareOf(cached) };
}

/** See `UrgentNeed.position`. Undefined if there are no urgent chunks. */
export function positionOf({ chunkCount }: PackDescriptor, urgent: readonly number[]): number | undefined {
  const last = urgent.at(-1);
  return last === undefined ? undefined : (last % chunksPerSegment(chunkCount)) + 1 - urgent.length;
}

export function segmentBytesOf(descriptor: PackDescriptor): number {
  const { chunkCount } = descriptor;
  return Math.round(packBytes(descriptor) * Math.min(1, chunksPerSegment(chunkCount) / chunkCount));
}

/**
 * Whether the tracker must be sent new needs. The progress of running streams is ignored, because it is reported
 * separately.
 */
export function needsUpdate(known: PackNeeds, needs: PackNeeds): boolean {
  if (known.segments.length !== needs.segments.length) return true;
  const isSameKind = known.hasOrigin === needs.hasOrigin && known.isBackground === needs.isBackground;
  if (!isSameKind && needs.segments.length > 0) return true;
  return needs.segments.some(({ segment, share, position, hasStream }, at) => {
    const before = known.segments[at];
    if (before?.segment !== segment) return true;
    if (hasStream) return (before.position === undefined) !== (position === undefined);
    return before.share !== share || before.position !== position;
  });
}

export function messageOfNeeds(pack: PackId, { segments, segmentBytes, hasOrigin, isBackground }: PackNeeds): PackNeed {
  return {
    pack,
    segmentBytes,
    segments: segments.map(({ segment }) => segment),
    shares: segments.map(({ share }) => share),
    cachedShares: segments.map(({ cachedShare }) => cachedShare),
    hasOrigin,
    isBackground,
    urgent: segments.flatMap(({ segment, position }) => (position === undefined ? [] : { segment, position })),
  };
}
