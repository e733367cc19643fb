import { openImageFile, type FoundManifest, type ImageFile, type ImageFileDeps } from '@quarry/download';
import { ImageError } from '@quarry/image';
import type { AbortOptions } from '@quarry/runtime';
import { freeingSpace, isNoSpace } from './free-space.ts';

export interface WholeFileOptions extends AbortOptions {
  readonly directory: string;
  /** Called with the file before anything is fetched. */
  readonly follow?: ((file: ImageFile) => void) | undefined;
  /** Caches the chunks that the caller can obtain locally. */
  readonly prefill?: ((file: ImageFile) => Promise<void>) | undefined;
}

/**
 * Downloads a raw image into a file in `directory`, and resolves to the result of `ImageFile.link`. If the disk fills
 * up, the new chunks are deleted, because Nova needs the space for its own download.
 * @throws the same errors as `ImageFile.link`
 */
export async function downloadBaseFile(
  deps: ImageFileDeps,
  rawImage: FoundManifest,
  { directory, follow, prefill, signal }: WholeFileOptions,
): Promise<string> {
  try {
    return await freeingSpace(deps.cache, rawImage.manifest, async () => {
      await using file = openImageFile(deps, rawImage, { cacheFile: { directory } });
      follow?.(file);
      await prefill?.(file);
      return await file.link({ signal });
    });
  } catch (error) {
    if (!isNoSpace(error)) throw error;
    const message = `there is no space for ${rawImage.record.ref} in ${directory}. Free some space`;
    throw new ImageError('IMAGE_NO_SPACE', message, { cause: error, canRetry: true });
  }
}
