import { chunkOffset, digestRangesSync } from '@quarry/content';
import type { ChunkRun, DigestRanges, Manifest, PackDescriptor, PackId } from '@quarry/content';
import { checkExtent, extentAtOffset, type ImageRange } from './image-steps.ts';
import type { Compute } from './threads/compute.ts';

/** A run of consecutive chunks from one pack, or a run of zeros, together with its position in an image. */
export interface WantedRun extends ChunkRun {
  /** Undefined for a run of zeros. */
  readonly descriptor: PackDescriptor | undefined;
  /** The byte offset of the first chunk in the image. */
  readonly offset: number;
  /** The portion of the run that lies within the requested range. */
  readonly wanted: ImageRange;
}

/**
 * Yields the runs that overlap the ranges, in order. The cost per run is independent of the run's length.
 * @throws ImageError IMAGE_BAD_MANIFEST; errors from `descriptorOf`
 */
export async function* imageRuns(
  manifest: Manifest,
  descriptorOf: (pack: PackId) => PackDescriptor | Promise<PackDescriptor>,
  ranges: Iterable<ImageRange>,
): AsyncGenerator<WantedRun, void, undefined> {
  const { offsets, packs, firstChunks, chunkCounts } = manifest.extents;
  for (const { from, to } of ranges)
    for (let index = extentAtOffset(manifest, from); from < to && index < manifest.extents.count; index += 1) {
      const offset = offsets[index] ?? 0;
      const end = offsets[index + 1] ?? 0;
      if (offset >= to) break;
      const wanted = { from: Math.max(from, offset), to: Math.min(to, end) };
      const pack = manifest.packs[packs[index] ?? -1];
      if (pack === undefined) {
        yield { descriptor: undefined, first: 0, count: 0, offset, wanted };
        continue;
      }
      const descriptor = await descriptorOf(pack);
      const extent = { index, first: firstChunks[index] ?? 0, count: chunkCounts[index] ?? 0, length: end - offset };
      checkExtent(manifest, descriptor, extent);
      const shift = offset - chunkOffset(descriptor, extent.first);
      const first = chunkAt(descriptor, wanted.from - shift);
      const count = chunkAt(descriptor, wanted.to - 1 - shift) + 1 - first;
      yield { descriptor, first, count, offset: shift + chunkOffset(descriptor, first), wanted };
    }
}

/** Finds the chunk that contains byte `position` of a pack, by binary search. */
function chunkAt(descriptor: PackDescriptor, position: number): number {
  let low = 0;
  let high = descriptor.chunkCount - 1;
  while (low < high) {
    const middle = (low + high + 1) >> 1;
    if (chunkOffset(descriptor, middle) <= position) low = middle;
    else high = middle - 1;
  }
  return low;
}

/**
 * Returns the byte offset in the image of one of the run's chunks. `chunk` can also be one past the run's last chunk.
 */
export function offsetInImage(descriptor: PackDescriptor, { first, offset }: WantedRun, chunk: number): number {
  return offset + chunkOffset(descriptor, chunk) - chunkOffset(descriptor, first);
}

/** Returns the worker threads' `digestRanges`, or a fallback that reads and hashes on the calling thread. */
export function digestRangesOf(compute: Pick<Compute, 'digestRanges'> | undefined): DigestRanges {
  return compute?.digestRanges ?? (async (ranges) => digestRangesSync(ranges));
}
