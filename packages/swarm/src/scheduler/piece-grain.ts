import { packBytes } from '@quarry/content';
import type { PackDescriptor } from '@quarry/content';
import { createSmoothed } from './link-pace.ts';

/**
 * Minimum time that a request should take. On a slow link a whole piece takes long, and other nodes wait to receive it
 * from this one. On a fast link smaller parts would only mean more requests.
 */
const MIN_PART_MS = 40;
/**
 * Number of chunks of an uncompressed piece to request at once: a power of 2, and at least `minChunks`. Infinity: the
 * whole piece. `linkBytesPerSecond` is 0 if it is unknown.
 */
export function grainFor(descriptor: PackDescriptor, linkBytesPerSecond: number, minChunks: number): number {
  if (linkBytesPerSecond <= 0) return Infinity;
  const chunkMs = (1000 * packBytes(descriptor)) / descriptor.chunkCount / linkBytesPerSecond;
  let chunks = minChunks;
  while (chunks < descriptor.chunksPerPiece && chunks * chunkMs < MIN_PART_MS) chunks *= 2;
  return chunks < descriptor.chunksPerPiece ? chunks : Infinity;
}

/** Divides a mask into parts. They begin at multiples of `chunks`, so that all nodes divide a piece in the same way. */
export function partsOf(mask: number, chunks: number): number[] {
  if (chunks >= 16) return [mask];
  const parts: number[] = [];
  for (let first = 0; mask >> first !== 0; first += chunks) {
    const part = mask & (((1 << chunks) - 1) << first);
    if (part !== 0) parts.push(part);
  }
  return parts;
}

/** The first part of `mask` that contains a chunk of `of`. Parts begin at multiples of `chunks`. */
export function partOf(mask: number, chunks: number, of: number = mask): number {
  for (let first = 0; first + chunks <= 16; first += chunks) {
    const part = ((1 << chunks) - 1) << first;
    if ((of & part) !== 0) return mask & part;
  }
  return mask;
}

/**
 * Number of chunks that a seeder sends in one answer. Other nodes can only pass chunks on once they have arrived. So on
 * slow links a piece is sent in parts. On fast links an answer may have several pieces, which saves CPU time.
 */
export interface GiftGrain {
  /** A power of 2. */
  readonly chunks: number;
  /** `chunks` chunks took `tookMs` to send. */
  sent(chunks: number, tookMs: number): void;
}

/** Four pieces of a large pack. */
const MAX_CHUNKS = 64;
/** Minimum time that one part should take to send, in parallel with others. */
const MIN_GIFT_MS = 150;

export function createGiftGrain(minChunks: number): GiftGrain {
  const chunkMs = createSmoothed(MIN_GIFT_MS);
  return {
    get chunks() {
      let chunks = minChunks;
      while (chunks < MAX_CHUNKS && chunks * chunkMs.mean < MIN_GIFT_MS) chunks *= 2;
      return chunks;
    },
    sent: (chunks, tookMs) => chunkMs.observe(tookMs / chunks),
  };
}
