import { limits } from '@quarry/content';
import type { Origin, OriginImage, ZeroRun } from '@quarry/content';
import type { AbortOptions, BufferPool } from '@quarry/runtime';

/** A run of zeros that is omitted from a stream. */
export interface SkippedZeros {
  /** The zeros are inserted after the block that reaches this position in the stream. */
  readonly afterBytes: number;
  /** A multiple of every chunk size that a chunker produces for a run of zeros. */
  readonly length: number;
}

export interface SparseSource {
  readonly bytes: AsyncIterable<Uint8Array>;
  readonly skipped: readonly SkippedZeros[];
}

/** Options for `Origin.open`. Only a rate-limited origin uses `onQueued` and `caller`. */
interface SparseOptions extends AbortOptions {
  readonly pool?: BufferPool | undefined;
  readonly onSkip?: ((bytes: number) => Promise<void>) | undefined;
  readonly onQueued?: ((isQueued: boolean) => void) | undefined;
  readonly caller?: string | undefined;
}

/**
 * How much of each hole is read before skipping. After two maximum-size chunks, the chunker splits zeros at regular
 * intervals, so entire chunks can be skipped without shifting any other boundary. The remainder is a margin for the
 * stream's block size.
 */
const READ_BYTES = 16 * 2 ** 20;
const SETTLED_BYTES = 2 * limits.maxChunkBytes;

/** Opens an image for reading, and skips the interior of its large holes if the origin can report them. */
export async function openSparse(origin: Origin, image: OriginImage, options: SparseOptions): Promise<SparseSource> {
  // Ignore errors here. If the image is unreadable, opening it reports the error.
  const holes = (await origin.holesOf?.(image, options).catch(() => [])) ?? [];
  const { ranges, skipped } = planSparse(image.imageBytes, holes);
  if (skipped.length === 0) return { bytes: origin.open(image, options), skipped };
  async function* read(): AsyncGenerator<Uint8Array, void, undefined> {
    for (const range of ranges) yield* origin.open(image, { ...options, ...range });
  }
  return { bytes: read(), skipped };
}

/** Computes which ranges to read, and which runs of zeros to skip between them. */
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
