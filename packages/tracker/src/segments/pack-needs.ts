/** Turns what this host asks for into what the tracker hears, and finds out whether that is news. Pure. */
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
  /** See `UrgentNeed.position`. Undefined: the need is not urgent. */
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

/** Shares of a segment, if the host takes these chunks. Chunks in memory never complete a segment. */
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

/** The progress of a running stream is no news, because the tracker hears it in another way. */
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
