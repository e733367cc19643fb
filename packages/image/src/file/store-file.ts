// The file of an image in the store. Its new owner only reads it, so it can also be the store's copy of the chunks.
import type { Manifest, PackDescriptor, PackId, ReadOnlyImage } from '@quarry/content';
import { errorCode, messageOf, silentLogger, type AbortOptions } from '@quarry/runtime';
import { ImageError } from '../image-error.ts';
import { chunkPlaces } from '../image-layout.ts';
import { beginImageFile, handOverImage, type RebuildDeps } from './rebuild-image.ts';

interface StoreFileOptions extends AbortOptions, Pick<ReadOnlyImage, 'directory' | 'shareBlocks' | 'mayMove'> {}

type StoreFileDeps = Pick<RebuildDeps, 'store' | 'refetch' | 'compute'>;
type DescriptorOf = (pack: PackId) => PackDescriptor;

/**
 * From now on, arriving chunks of the image's absent packs are written into its file. Copies nothing, and can be
 * repeated. Call it again after a restart. The caller prevents the eviction of the packs.
 * @throws ImageError IMAGE_NO_SPACE, IMAGE_STORE_FAILED; the signal's reason
 */
export async function beginStoreFile(
  deps: Pick<StoreFileDeps, 'store'>,
  manifest: Manifest,
  descriptorOf: DescriptorOf,
  options: StoreFileOptions = {},
): Promise<void> {
  const readOnly = readOnlyImage(manifest, descriptorOf, options);
  await beginImageFile(deps, manifest, descriptorOf, { readOnly, signal: options.signal });
}

/**
 * Writes what the file of an image lacks, syncs it, and returns a new name of it, with mode 0644. The caller has
 * fetched all chunks. It renames or removes the name within a minute, and never writes to the file.
 * @throws ImageError IMAGE_CHUNKS_ABSENT if a chunk is absent or damaged. That chunk is absent afterwards: fetch it,
 * and call again. Also IMAGE_NO_SPACE, IMAGE_STORE_FAILED; the signal's reason
 */
export async function linkStoreFile(
  deps: StoreFileDeps,
  manifest: Manifest,
  descriptorOf: DescriptorOf,
  options: StoreFileOptions = {},
): Promise<string> {
  const readOnly = readOnlyImage(manifest, descriptorOf, options);
  const reading = { logger: silentLogger, ...deps };
  const path = await handOverImage(reading, manifest, { readOnly, signal: options.signal }).catch((cause: unknown) => {
    if (errorCode(cause) !== 'IMAGE_CHUNK_BAD') throw cause;
    throw new ImageError('IMAGE_CHUNKS_ABSENT', messageOf(cause), { cause, canRetry: true });
  });
  if (path === undefined) throw new TypeError('this store has no files');
  return path;
}

function readOnlyImage(manifest: Manifest, descriptorOf: DescriptorOf, options: StoreFileOptions): ReadOnlyImage {
  const { directory, shareBlocks, mayMove = false } = options;
  const packs = [...chunkPlaces(manifest, descriptorOf).values()];
  return { domain: manifest.domain, packs, directory, shareBlocks, mayMove };
}
