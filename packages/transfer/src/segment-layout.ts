import type { PackDescriptor, PieceRun } from '@quarry/content';
import { digestOf } from '@quarry/content/chunk-bytes';

export const DIGEST_BYTES = 32;

/**
 * The part of a pack descriptor that a thread needs for one segment. Chunk indexes are relative to the start of the
 * segment.
 */
export interface SegmentLayout {
  /** Contains one more entry than there are chunks. */
  readonly offsets: Uint32Array;
  readonly digests: Uint8Array;
}

export function layoutOf(descriptor: PackDescriptor, { first, count }: PieceRun): SegmentLayout {
  // Copy the arrays, because posting a view to a thread would clone its entire underlying buffer.
  return {
    offsets: descriptor.offsets.slice(first, first + count + 1),
    digests: new Uint8Array(descriptor.digests.subarray(first * DIGEST_BYTES, (first + count) * DIGEST_BYTES)),
  };
}

/** The uncompressed size of `count` consecutive chunks. */
export function bytesOf({ offsets }: SegmentLayout, first: number, count = 1): number {
  return (offsets[first + count] ?? 0) - (offsets[first] ?? 0);
}

/** Whether the data at `offset` in `bytes` matches the chunk's digest. */
export function matchesDigest(layout: SegmentLayout, chunk: number, bytes: Uint8Array, offset: number): boolean {
  const digest = digestOf(bytes.subarray(offset, offset + bytesOf(layout, chunk)));
  for (let i = 0; i < DIGEST_BYTES; i += 1) if (digest[i] !== layout.digests[chunk * DIGEST_BYTES + i]) return false;
  return true;
}

/** Returns a Map key for a segment. */
export function segmentKey(pack: string, segment: number): string {
  return `${pack}/${segment}`;
}
