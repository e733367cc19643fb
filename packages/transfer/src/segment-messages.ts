import type { PackId } from '@quarry/content';
import { pb } from '@quarry/network/messages';
import type { Message } from '@quarry/network/messages';
import { MAX_LINK_BYTES_PER_SECOND } from './pace.ts';

/** The protocol of segments on a libp2p stream. A data connection carries the same bytes. */
export const SEGMENT_PROTOCOL = '/quarry/segment/1';

/** Requests chunks of one segment. `records.ts` describes the answer. */
export interface ChunkRequest {
  readonly pack: PackId;
  readonly segment: number;
  /** One bit for each chunk of the segment, lowest bit first. */
  readonly mask: Uint8Array;
  /** From `makePackProof`. Empty for a public pack. */
  readonly proof: Uint8Array;
  /** The source must compare each chunk with its digest before it sends the chunk. */
  readonly isChecked: boolean;
  /** See `SegmentRequest`. */
  readonly isUrgent: boolean;
  readonly skipsMissing: boolean;
  /** The speed at which earlier answers of this source have arrived. 0: unknown. The source compresses if it is low. */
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

/** The mask for a list with 1 for each requested chunk. */
export function maskOf(isWanted: Uint8Array): Uint8Array {
  const mask = new Uint8Array(Math.ceil(isWanted.length / 8));
  for (const [chunk, bit] of isWanted.entries()) mask[chunk >> 3] = (mask[chunk >> 3] ?? 0) | (bit << (chunk & 7));
  return mask;
}

/** The chunks of a mask in ascending order, counted from the start of the segment. */
export function chunksOfMask(mask: Uint8Array): number[] {
  const chunks: number[] = [];
  for (let chunk = 0; chunk < 8 * mask.length; chunk += 1)
    if (((mask[chunk >> 3] ?? 0) >> (chunk & 7)) & 1) chunks.push(chunk);
  return chunks;
}
