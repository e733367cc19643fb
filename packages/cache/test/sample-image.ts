import type { ImageRun, CachedImage } from '@quarry/content';
import type { SamplePack } from '@quarry/content/sample-pack';

/** Part of an image: a number of zero bytes, an entire pack, or `count` chunks of a pack starting at `first`. */
type Part = number | SamplePack | readonly [pack: SamplePack, first: number, count: number];

export interface SampleImage extends CachedImage {
  readonly bytes: Buffer;
}

export function sampleImage(name: string, parts: readonly Part[]): SampleImage {
  const runs: ImageRun[] = [];
  let bytes = Buffer.alloc(0);
  for (const part of parts) {
    if (typeof part === 'number') {
      bytes = Buffer.concat([bytes, Buffer.alloc(part)]);
      continue;
    }
    const [pack, first, count] = 'descriptor' in part ? [part, 0, part.descriptor.chunkCount] : part;
    runs.push({ descriptor: pack.descriptor, first, count, offset: bytes.length });
    bytes = Buffer.concat([bytes, pack.run(first, count)]);
  }
  return { name, imageBytes: bytes.length, runs, bytes };
}
