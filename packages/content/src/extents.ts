import { isFixed } from './chunker.ts';
import { limits } from './limits.ts';
import type { ChunkerSpec } from './chunker.ts';

/** Marks a run of zeros in `ExtentTable.packs`. */
export const ZEROS = -1;

/**
 * Whether an extent of this length is allowed only at the end of an image. Everywhere else, both data and runs of zeros
 * must consist of complete chunks.
 */
export function isShort(chunker: ChunkerSpec, length: number, isZeros: boolean): boolean {
  return length < chunker.minBytes || (isZeros && isFixed(chunker) && length % chunker.maxBytes !== 0);
}

/**
 * Returns the reason why an extent is invalid for the chunker, or undefined if it is valid. `chunkCount` is 0 for a run
 * of zeros.
 */
export function extentProblem(
  chunker: ChunkerSpec,
  extent: {
    readonly firstChunk: number;
    readonly chunkCount: number;
    readonly length: number;
    readonly isLast: boolean;
  },
): string | undefined {
  const { firstChunk, chunkCount, length, isLast } = extent;
  if (length < 1) return 'is empty';
  if (chunkCount === 0) {
    return isShort(chunker, length, true) && !isLast
      ? `has ${length} bytes of zeros, a length that is valid only at the end of the image`
      : undefined;
  }
  if (firstChunk < 0 || firstChunk + chunkCount > limits.maxChunksPerPack) {
    return `refers to chunks ${firstChunk} to ${firstChunk + chunkCount - 1}, but a pack has at most ${limits.maxChunksPerPack} chunks`;
  }
  const minBytes = isLast ? (chunkCount - 1) * chunker.minBytes + 1 : chunkCount * chunker.minBytes;
  if (length >= minBytes && length <= chunkCount * chunker.maxBytes) return undefined;
  return `has ${length} bytes, which is impossible for ${chunkCount} chunks of ${chunker.minBytes} to ${chunker.maxBytes} bytes`;
}
