import type { Manifest } from '@quarry/content';
import { createChunkReader, createDescriptorCache, imageSteps } from '@quarry/image';
import type { ChunkReaderDeps } from '@quarry/image';
import type { Abortable } from '@quarry/runtime';

/**
 * Resolves to exactly `length` bytes of an image. Those after its end are zeros.
 * @throws ImageError IMAGE_CHUNKS_ABSENT, IMAGE_CHUNK_BAD; the signal's reason
 */
export type ReadRange = (offset: number, length: number) => Promise<Buffer>;

/** Reads small parts of an image from the store: only the chunks that they touch. It checks their digests. */
export function createRangeReader(
  { store, logger }: ChunkReaderDeps,
  manifest: Manifest,
  { signal }: Abortable,
): ReadRange {
  const reader = createChunkReader({ store, logger }, { signal });
  const descriptorOf = createDescriptorCache({ store }, manifest, { signal });
  return async (from, length) => {
    await new Promise(setImmediate); // zeros need no disk, and many reads of them must not block the thread
    signal.throwIfAborted();
    const range = Buffer.alloc(length);
    const to = Math.min(from + length, manifest.imageBytes);
    for await (const step of imageSteps(manifest, descriptorOf, { from, to })) {
      if (step.parts.length === 0) continue;
      const bytes = Buffer.alloc(step.length);
      await reader.read(step, bytes);
      bytes.copy(range, Math.max(0, step.offset - from), Math.max(0, from - step.offset));
    }
    return range;
  };
}
