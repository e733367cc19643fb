import { limits } from '@quarry/content';
import type { Origin, OriginImage, ZeroRun } from '@quarry/content';
import type { AbortOptions, BufferPool } from '@quarry/runtime';

/** Zeros that are left out of a stream. */
export interface SkippedZeros {
  /** The zeros are inserted after the block with which the stream reaches this position. */
  readonly afterBytes: number;
  /** A multiple of every chunk size that a run of zeros is cut into. */
  readonly length: number;
}

export interface SparseSource {
  readonly bytes: AsyncIterable<Uint8Array>;
  readonly skipped: readonly SkippedZeros[];
}

/** Options for `Origin.open`. Only an origin with a limit uses `onQueued` and `caller`. */
interface SparseOptions extends AbortOptions {
  readonly pool?: BufferPool | undefined;
  readonly onQueued?: ((isQueued: boolean) => void) | undefined;
  readonly caller?: string | undefined;
}

/**
 * Bytes that are read at the start of each hole. After two chunks of the maximum size, the chunker cuts zeros evenly, so
 * whole chunks can be skipped without changing other chunks. The rest is a margin for the block size of the stream.
 */
const READ_BYTES = 16 * 2 ** 20;
const SETTLED_BYTES = 2 * limits.maxChunkBytes;

/** Reads an image without the inside of its large holes, where the origin knows them. */
export async function openSparse(origin: Origin, image: OriginImage, options: SparseOptions): Promise<SparseSource> {
  // an image that cannot be read fails when it is opened
  const holes = (await origin.holesOf?.(image, options).catch(() => [])) ?? [];
  const { ranges, skipped } = planSparse(image.imageBytes, holes);
  if (skipped.length === 0) return { bytes: origin.open(image, options), skipped };
  async function* read(): AsyncGenerator<Uint8Array, void, undefined> {
    for (const range of ranges) yield* origin.open(image, { ...options, ...range });
  }
  return { bytes: read(), skipped };
}

/** Which ranges are read, and where zeros are left out between them. Pure. */
export function planSparse(
  imageBytes: number,
  holes: readonly ZeroRun[],
): { readonly ranges: readonly ZeroRun[]; readonly skipped: readonly SkippedZeros[] } {
  const ranges: ZeroRun[] = [];
  const skipped: SkippedZeros[] = [];
  let at = 0;
  let streamed = 0;
  for (const { offset, length } of holes) {
    const left = Math.floor((length - READ_BYTES) / limits.maxChunkBytes) * limits.maxChunkBytes;
    if (left <= 0) continue;
    const end = offset + READ_BYTES;
    skipped.push({ afterBytes: streamed + offset - at + SETTLED_BYTES, length: left });
    ranges.push({ offset: at, length: end - at });
    streamed += end - at;
    at = end + left;
  }
  if (at < imageBytes) ranges.push({ offset: at, length: imageBytes - at });
  return { ranges, skipped };
}
