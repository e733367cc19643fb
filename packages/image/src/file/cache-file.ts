// Manages an image's file in the cache. The recipient of a hard link to the file only reads it, so the cache can keep
// using the file as storage for the image's chunks.
import type { ImageRun, Manifest, PackDescriptor, PackId, PackCache, CachedImage } from '@quarry/content';
import { errorCode, messageOf, type AbortOptions } from '@quarry/runtime';
import { ImageError, cacheFailure } from '../image-error.ts';
import { checkExtent, checkUse } from '../image-steps.ts';

export interface CacheFileOptions extends AbortOptions, Pick<CachedImage, 'directory' | 'digestRanges' | 'isOld'> {}

interface CacheFileDeps {
  readonly cache: Pick<PackCache, 'beginImage' | 'linkImage'>;
}

type DescriptorOf = (pack: PackId) => PackDescriptor;

/**
 * Makes the cache write the image's chunks into the image file as they arrive. This copies no existing data and is
 * idempotent. Call it again after a restart. The caller must protect the packs from eviction.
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
    throw cacheFailure(`creating the file for image ${manifest.id}`, error, signal);
  });
}

/**
 * Writes any data that is still missing from the image file, syncs it, and returns the path of a new hard link to it,
 * with mode 0644. The caller must have fetched all chunks, must rename or remove the link within a minute, and must
 * never write to the file.
 * @throws ImageError IMAGE_CHUNKS_ABSENT if chunks are absent or corrupt. Corrupt chunks are marked absent, so fetch
 *   them and retry. Also throws the same errors as `beginCacheFile`, and a TypeError if the cache is not file-backed.
 */
export async function linkCacheFile(
  { cache }: CacheFileDeps,
  manifest: Manifest,
  descriptorOf: DescriptorOf,
  options: CacheFileOptions = {},
): Promise<string> {
  const { signal } = options;
  if (!cache.linkImage) throw new TypeError('this cache is not file-backed');
  return await cache.linkImage(describeImage(manifest, descriptorOf, options), { signal }).catch((cause: unknown) => {
    if (errorCode(cause) === 'CACHE_CHUNK_ABSENT')
      throw new ImageError('IMAGE_CHUNKS_ABSENT', messageOf(cause), { cause, canRetry: true });
    throw cacheFailure(`completing the file for image ${manifest.id}`, cause, signal);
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
  const { directory, digestRanges, isOld } = options;
  return { name: manifest.id, imageBytes, runs, directory, digestRanges, isOld };
}
