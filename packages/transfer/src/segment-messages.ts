import type { PackId } from '@quarry/content';
import { pb } from '@quarry/network/messages';
import type { Message } from '@quarry/network/messages';
import { MAX_LINK_BYTES_PER_SECOND } from './pace.ts';

/** The libp2p protocol for segment transfers. Connections to the data port use the same wire format. */
export const SEGMENT_PROTOCOL = '/quarry/segment/1';

/** A request for chunks of one segment. The response format is described in `blocks.ts`. */
export interface ChunkRequest {
  readonly pack: PackId;
  readonly segment: number;
  /** One bit per chunk of the segment, least significant bit first. */
  readonly mask: Uint8Array;
  /** Created by `makePackProof`. Empty for a public pack. */
  readonly proof: Uint8Array;
  /** Whether the source must verify each chunk against its digest before sending it. */
  readonly isChecked: boolean;
  /** See `SegmentRequest`. */
  readonly isUrgent: boolean;
  readonly skipsMissing: boolean;
  /**
   * The measured speed of earlier responses from this source, or 0 if unknown. The source compresses if the speed is
   * low.
   */
  readonly linkBytesPerSecond: number;
}

export const chunkRequest: Message<ChunkRequest> = pb.message<ChunkRequest>('ChunkRequest', {
  pack: [1, pb.id<PackId>()],
  segment: [2, pb.uint(63)],
  mask: [3, pb.bytes(32)],
  proof: [4, pb.bytes(32)],
  isChecked: [5, pb.bool],
  isUrgent: [6, pb.bool],
  skipsMissing: [7, pb.bool],
  linkBytesPerSecond: [8, pb.uint(MAX_LINK_BYTES_PER_SECOND)],
});

/** Packs an array with a 1 for each requested chunk into a bitmask. */
export function maskOf(isWanted: Uint8Array): Uint8Array {
  const mask = new Uint8Array(Math.ceil(isWanted.length / 8));
  for (const [chunk, bit] of isWanted.entries()) mask[chunk >> 3] = (mask[chunk >> 3] ?? 0) | (bit << (chunk & 7));
  return mask;
}

/** Lists the chunks of a mask in ascending order, relative to the start of the segment. */
export function chunksOfMask(mask: Uint8Array): number[] {
  const chunks: number[] = [];
  for (let chunk = 0; chunk < 8 * mask.length; chunk += 1)
    if (((mask[chunk >> 3] ?? 0) >> (chunk & 7)) & 1) chunks.push(chunk);
  return chunks;
}
