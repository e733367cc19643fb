import { isEmpty } from '@quarry/content';
import { openImageFile, type FoundManifest, type ImageFile, type ImageFileDeps } from '@quarry/download';
import { ImageError } from '@quarry/image';
import { codesOf, type AbortOptions } from '@quarry/runtime';

const NO_SPACE = new Set(['STORE_DISK_FULL', 'IMAGE_NO_SPACE']);

export interface WholeFileOptions extends AbortOptions {
  readonly directory: string;
  /** Gets the file before anything is fetched. */
  readonly follow?: ((file: ImageFile) => void) | undefined;
  /** Stores the chunks that the caller can get without the network. */
  readonly prefill?: ((file: ImageFile) => Promise<void>) | undefined;
}

/**
 * Downloads a guest view into a file in `directory`. Resolves as `ImageFile.link`. If the disk becomes full, the new
 * chunks are deleted: Nova needs the space for its own download.
 * @throws as `ImageFile.link`
 */
export async function downloadBaseFile(
  deps: ImageFileDeps,
  view: FoundManifest,
  { directory, follow, prefill, signal }: WholeFileOptions,
): Promise<string> {
  const { store } = deps;
  const newPacks = view.manifest.packs.filter((pack) => {
    const present = store.present(pack);
    return !present || isEmpty(present);
  });
  try {
    await using file = openImageFile(deps, view, { storeFile: { directory } });
    follow?.(file);
    await prefill?.(file);
    return await file.link({ signal });
  } catch (error) {
    if (!codesOf(error).some((code) => NO_SPACE.has(code))) throw error;
    await store.evict(0, { only: new Set(newPacks) });
    const message = `there is no space for ${view.record.ref} in ${directory}. Free some space`;
    throw new ImageError('IMAGE_NO_SPACE', message, { cause: error, canRetry: true });
  }
}
