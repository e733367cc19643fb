import type { PackDescriptor, PieceRun } from '@quarry/content';
import { digestOf } from '@quarry/content/chunk-bytes';

const DIGEST_BYTES = 32;

/** The part of a descriptor that the thread needs for a segment. Chunks are counted from the start of the segment. */
export interface SegmentLayout {
  /** One more than there are chunks. */
  readonly offsets: Uint32Array;
  readonly digests: Uint8Array;
}

export function layoutOf(descriptor: PackDescriptor, { first, count }: PieceRun): SegmentLayout {
  // These are copies, because a message to a thread would copy the whole buffer of a view.
  return {
    offsets: descriptor.offsets.slice(first, first + count + 1),
    digests: new Uint8Array(descriptor.digests.subarray(first * DIGEST_BYTES, (first + count) * DIGEST_BYTES)),
  };
}

/** The plain size of consecutive chunks. */
export function bytesOf({ offsets }: SegmentLayout, first: number, count = 1): number {
  return (offsets[first + count] ?? 0) - (offsets[first] ?? 0);
}

/** Whether the chunk is at `offset` of `bytes`. */
export function matchesDigest(layout: SegmentLayout, chunk: number, bytes: Uint8Array, offset: number): boolean {
  const digest = digestOf(bytes.subarray(offset, offset + bytesOf(layout, chunk)));
  for (let i = 0; i < DIGEST_BYTES; i += 1) if (digest[i] !== layout.digests[chunk * DIGEST_BYTES + i]) return false;
  return true;
}

/** Identifies a segment in a Map. */
export function segmentKey(pack: string, segment: number): string {
  return `${pack}/${segment}`;
}
