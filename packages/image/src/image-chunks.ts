import { chunkLength, digestRangesSync } from '@quarry/content';
import type { DigestRanges, Manifest, PackDescriptor, PackId } from '@quarry/content';
import { imageSteps, type ImageRange } from './image-steps.ts';
import type { Compute } from './threads/compute.ts';

/** A chunk at its place in an image, or a run of zeros. */
export interface ImageChunk {
  /** Undefined: zeros. */
  readonly descriptor: PackDescriptor | undefined;
  /** The number of the chunk within the pack. */
  readonly chunk: number;
  readonly offset: number;
  readonly length: number;
  /** The part of the chunk that lies in the requested range. */
  readonly wanted: ImageRange;
}

/** Yields the chunks and zeros that the ranges touch, in their order. @throws as `imageSteps` */
export async function* imageChunks(
  manifest: Manifest,
  descriptorOf: (pack: PackId) => PackDescriptor | Promise<PackDescriptor>,
  ranges: Iterable<ImageRange>,
): AsyncGenerator<ImageChunk, void, undefined> {
  for (const range of ranges) {
    if (range.from === range.to) continue;
    const at = (offset: number, length: number) => {
      const wanted = { from: Math.max(range.from, offset), to: Math.min(range.to, offset + length) };
      return { offset, length, wanted };
    };
    for await (const step of imageSteps(manifest, descriptorOf, range)) {
      if (step.parts.length === 0) yield { descriptor: undefined, chunk: 0, ...at(step.offset, step.length) };
      let { offset } = step;
      for (const { descriptor, firstChunk, count } of step.parts)
        for (let chunk = firstChunk; chunk < firstChunk + count; chunk += 1) {
          const length = chunkLength(descriptor, chunk);
          yield { descriptor, chunk, ...at(offset, length) };
          offset += length;
        }
    }
  }
}

/** Without threads, the calling one reads and hashes. */
export function digestRangesOf(compute: Pick<Compute, 'digestRanges'> | undefined): DigestRanges {
  return compute?.digestRanges ?? (async (ranges) => digestRangesSync(ranges));
}
