import type { PackCache } from '@quarry/content';
import { fillFromBlocks, type DescribedManifest } from '@quarry/download';
import type { SparseSource, VerifiedBlock } from '@quarry/image';
import type { Abortable, BufferPool } from '@quarry/runtime';

interface MapOptions extends Abortable {
  /** The pool to which the buffers from `source` are returned. */
  readonly pool: BufferPool;
}

/**
 * Verifies every chunk and zero run of a manifest against the origin's data, and caches the missing chunks.
 * @throws ImageError IMAGE_ORIGIN_MISMATCH; the errors of the origin and the cache
 */
export async function mapManifest(
  { cache }: { readonly cache: PackCache },
  image: DescribedManifest,
  source: SparseSource,
  { signal, pool }: MapOptions,
): Promise<void> {
  async function* recycled(): AsyncGenerator<VerifiedBlock, void, undefined> {
    for await (const block of blocksOf(source)) {
      yield block;
      if (block.bytes) pool.give(block.bytes);
    }
  }
  await fillFromBlocks({ cache }, image, recycled(), { signal });
}

/** Yields the stream's blocks, reinserting its holes as blocks without data. */
async function* blocksOf({ bytes, skipped }: SparseSource): AsyncGenerator<VerifiedBlock, void, undefined> {
  const holes = [...skipped];
  let offset = 0;
  let streamedBytes = 0;
  for await (const block of bytes) {
    yield { offset, length: block.length, bytes: block };
    offset += block.length;
    streamedBytes += block.length;
    const [hole] = holes;
    if (!hole || streamedBytes < hole.afterBytes) continue;
    holes.shift();
    yield { offset, length: hole.length, bytes: undefined };
    offset += hole.length;
  }
}
