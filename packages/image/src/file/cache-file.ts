// The file of an image in the cache. Its new owner only reads it, so it can also be the cache's copy of the chunks.
import type { ImageRun, Manifest, PackDescriptor, PackId, PackCache, CachedImage } from '@quarry/content';
import { errorCode, messageOf, type AbortOptions } from '@quarry/runtime';
import { ImageError, cacheFailure } from '../image-error.ts';
import { checkExtent, checkUse } from '../image-steps.ts';

export interface CacheFileOptions extends AbortOptions, Pick<CachedImage, 'directory' | 'digestRanges'> {}

interface CacheFileDeps {
  readonly cache: Pick<PackCache, 'beginImage' | 'linkImage'>;
}

type DescriptorOf = (pack: PackId) => PackDescriptor;

/**
 * From now on, arriving chunks of the image are written into its file. Copies nothing, and can be repeated. Call it
 * again after a restart. The caller prevents the eviction of the packs.
 * @throws ImageError IMAGE_NO_SPACE, IMAGE_CACHE_FAILED, IMAGE_BAD_MANIFEST; the signal's reason
 */
export async function beginCacheFile(
  { cache }: CacheFileDeps,
  manifest: Manifest,
  descriptorOf: DescriptorOf,
  options: CacheFileOptions = {},
): Promise<void> {
  const { signal } = options;
  await cache.beginImage?.(describeImage(manifest, descriptorOf, options), { signal }).catch((error: unknown) => {
    throw cacheFailure(`the file of image ${manifest.id} was begun`, error, signal);
  });
}

/**
 * Writes what the file of an image lacks, syncs it, and returns a new name of it, with mode 0644. The caller has
 * fetched all chunks. It renames or removes the name within a minute, and never writes to the file.
 * @throws ImageError IMAGE_CHUNKS_ABSENT if chunks are absent or damaged. They are absent afterwards: fetch them, and
 * call again. Also as `beginCacheFile`. TypeError if the cache has no files
 */
export async function linkCacheFile(
  { cache }: CacheFileDeps,
  manifest: Manifest,
  descriptorOf: DescriptorOf,
  options: CacheFileOptions = {},
): Promise<string> {
  const { signal } = options;
  if (!cache.linkImage) throw new TypeError('this cache has no files');
  return await cache.linkImage(describeImage(manifest, descriptorOf, options), { signal }).catch((cause: unknown) => {
    if (errorCode(cause) === 'CACHE_CHUNK_ABSENT')
      throw new ImageError('IMAGE_CHUNKS_ABSENT', messageOf(cause), { cause, canRetry: true });
    throw cacheFailure(`the file of image ${manifest.id} was completed`, cause, signal);
  });
}

function describeImage(manifest: Manifest, descriptorOf: DescriptorOf, options: CacheFileOptions): CachedImage {
  const { extents, imageBytes } = manifest;
  const descriptors = manifest.packs.map((pack) => checkUse(manifest, descriptorOf(pack)));
  const runs: ImageRun[] = [];
  for (let index = 0; index < extents.count; index += 1) {
    const descriptor = descriptors[extents.packs[index] ?? -1];
    if (!descriptor) continue; // zeros
    const offset = extents.offsets[index] ?? 0;
    const first = extents.firstChunks[index] ?? 0;
    const count = extents.chunkCounts[index] ?? 0;
    const length = (extents.offsets[index + 1] ?? imageBytes) - offset;
    checkExtent(manifest, descriptor, { index, first, count, length });
    runs.push({ descriptor, first, count, offset });
  }
  return { name: manifest.id, imageBytes, runs, directory: options.directory, digestRanges: options.digestRanges };
}
