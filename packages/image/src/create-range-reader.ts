import type { Manifest } from '@quarry/content';
import type { Abortable } from '@quarry/runtime';
import { readCachedImage, type CachedImageDeps } from './cached-image.ts';

/**
 * Resolves to exactly `length` bytes of an image. Those after its end are zeros.
 * @throws ImageError IMAGE_CHUNKS_ABSENT, IMAGE_CHUNK_BAD; the signal's reason
 */
export type ReadRange = (offset: number, length: number) => Promise<Buffer>;

/** Reads small parts of an image from the cache: only the chunks that they touch. It checks their digests. */
export function createRangeReader(deps: CachedImageDeps, manifest: Manifest, { signal }: Abortable): ReadRange {
  return async (from, length) => {
    await new Promise(setImmediate); // zeros need no disk, and many reads of them must not block the thread
    signal.throwIfAborted();
    const result = Buffer.alloc(length);
    const range = { from, to: Math.min(from + length, manifest.imageBytes) };
    for await (const { offset, bytes } of readCachedImage(deps, manifest, { range, signal }))
      if (bytes) result.set(bytes, offset - from);
    return result;
  };
}
