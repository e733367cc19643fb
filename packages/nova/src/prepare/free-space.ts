import { isEmpty, type Manifest, type PackCache } from '@quarry/content';
import { codesOf } from '@quarry/runtime';

const NO_SPACE = new Set(['CACHE_DISK_FULL', 'IMAGE_NO_SPACE', 'WRITER_DISK_FULL']);

/**
 * Runs `work`, which fetches chunks of the image, and closes its files before it ends. If it fails because the disk is
 * full, the packs that had no chunks before are evicted. Rejects with the error of `work`.
 */
export async function freeingSpace<T>(cache: PackCache, { packs }: Manifest, work: () => Promise<T>): Promise<T> {
  const newPacks = packs.filter((pack) => {
    const present = cache.present(pack);
    return !present || isEmpty(present);
  });
  try {
    return await work();
  } catch (error) {
    // The writer has taken a whole base file before it writes the disk, so that file may still count as linked.
    if (isNoSpace(error)) await cache.evict(0, { only: new Set(newPacks), includesLinked: true });
    throw error;
  }
}

/** Whether the cache or the writer has found the disk full. */
export function isNoSpace(error: unknown): boolean {
  return codesOf(error).some((code) => NO_SPACE.has(code));
}
