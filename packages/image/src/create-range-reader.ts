import type { Manifest } from '@quarry/content';
import type { Abortable } from '@quarry/runtime';
import { readCachedImage, type CachedImageDeps } from './cached-image.ts';

/**
 * Resolves to exactly `length` bytes of an image, padded with zeros beyond the end of the image.
 * @throws ImageError IMAGE_CHUNKS_ABSENT, IMAGE_CHUNK_BAD; the signal's reason
 */
export type ReadRange = (offset: number, length: number) => Promise<Buffer>;

/**
 * Creates a reader for small ranges of a cached image. It reads and verifies only the chunks that overlap each range.
 */
export function createRangeReader(deps: CachedImageDeps, manifest: Manifest, { signal }: Abortable): ReadRange {
  return async (from, length) => {
    await new Promise(setImmediate); // reads of zeros do no I/O, and could starve the event loop
    signal.throwIfAborted();
    const result = Buffer.alloc(length);
    const range = { from, to: Math.min(from + length, manifest.imageBytes) };
    for await (const { offset, bytes } of readCachedImage(deps, manifest, { range, signal }))
      if (bytes) result.set(bytes, offset - from);
    return result;
  };
}
