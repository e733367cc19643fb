// Reads fully cached images, as found on a seeder. A host that may be missing chunks uses `ImageFile` instead.
import type { Manifest, PackCache } from '@quarry/content';
import { createBufferAllocator, type AbortOptions, type Random } from '@quarry/runtime';
import { openBlockReader, type BlockReaderDeps } from './block-reader.ts';
import { createPartFile, type PartFileOptions } from './file/part-file.ts';
import { ImageError } from './image-error.ts';
import { dataBytesOf } from './image-layout.ts';
import { createDescriptorCache, rangeOf, type ImageRange, type VerifiedBlock } from './image-steps.ts';
import { imageDefaults } from './options.ts';

export interface CachedImageDeps extends BlockReaderDeps {
  readonly cache: BlockReaderDeps['cache'] & Pick<PackCache, 'findPack' | 'reference'>;
}

/**
 * Yields a range of an image as blocks, in order. A block's data is valid only until the next block is requested.
 * @throws ImageError IMAGE_CHUNKS_ABSENT, IMAGE_UNKNOWN_LAYOUT, or any error of `BlockReader`; the signal's reason
 */
export async function* readCachedImage(
  deps: CachedImageDeps,
  manifest: Manifest,
  { range = rangeOf(manifest.imageBytes), signal }: AbortOptions & { readonly range?: ImageRange } = {},
): AsyncGenerator<VerifiedBlock, void, undefined> {
  const { cache, compute } = deps;
  const isLong = range.to - range.from >= imageDefaults.stepBytes;
  const pool = (compute?.blocks ?? createBufferAllocator({ bufferBytes: imageDefaults.stepBytes })).openPool();
  const allocate = (length: number): Uint8Array => (isLong ? pool.take().subarray(0, length) : new Uint8Array(length));
  const descriptorOf = createDescriptorCache(deps, manifest, { signal });
  const readBlock = openBlockReader(deps, manifest, { ranges: [range], descriptorOf, allocate, signal });
  const reference = cache.reference(manifest.packs);
  try {
    for (let from = range.from; from < range.to;) {
      signal?.throwIfAborted();
      const block = await readBlock({ from, to: range.to });
      if (!block) throw absentAt(manifest, from);
      yield block;
      if (block.bytes) pool.give(block.bytes);
      from += block.length;
    }
  } finally {
    reference.release();
  }
}

/**
 * Writes an image to a new sparse file, which appears at `path` only once it is complete.
 * @throws the same errors as `readCachedImage` and `createPartFile`
 */
export async function writeCachedImage(
  deps: CachedImageDeps & { readonly random: Random },
  manifest: Manifest,
  path: string,
  { signal, isDurable }: AbortOptions & Pick<PartFileOptions, 'isDurable'> = {},
): Promise<void> {
  const { writeBytes } = imageDefaults;
  const size = { fileBytes: manifest.imageBytes, dataBytes: dataBytesOf(manifest) };
  const file = await createPartFile(deps, path, { ...size, mayOverwrite: false, isDurable });
  try {
    for await (const { offset, bytes } of readCachedImage(deps, manifest, { signal }))
      for (let at = 0; bytes && at < bytes.length; at += writeBytes)
        await file.write(bytes.subarray(at, at + writeBytes), offset + at);
    await file.publish({ signal });
  } finally {
    await file.discard();
  }
}

function absentAt({ id: manifest }: Manifest, offset: number): ImageError {
  const message = `the data at offset ${offset} of the image with manifest ${manifest} is not cached. Download the image again`;
  return new ImageError('IMAGE_CHUNKS_ABSENT', message, { details: { manifest, offset }, canRetry: true });
}
