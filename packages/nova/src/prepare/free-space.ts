import { isEmpty, type Manifest, type PackCache } from '@quarry/content';
import { codesOf } from '@quarry/runtime';

const NO_SPACE = new Set(['CACHE_DISK_FULL', 'IMAGE_NO_SPACE', 'WRITER_DISK_FULL']);

/**
 * Runs `work`, which fetches chunks of the image and must close its files before it settles. If `work` fails because
 * the disk is full, evicts the image's packs that held no data before the call. Rejects with the error from `work`.
 */
export async function freeingSpace<T>(cache: PackCache, { packs }: Manifest, work: () => Promise<T>): Promise<T> {
  const newPacks = packs.filter((pack) => {
    const present = cache.present(pack);
    return !present || isEmpty(present);
  });
  try {
    return await work();
  } catch (error) {
    // Include packs that are linked into a whole base file. The disk writer takes that file over before it writes the
    // disk, so the cache may still consider the packs linked.
    if (isNoSpace(error)) await cache.evict(0, { only: new Set(newPacks), includesLinked: true });
    throw error;
  }
}

/** Whether the error means that the cache or the disk writer ran out of disk space. */
export function isNoSpace(error: unknown): boolean {
  return codesOf(error).some((code) => NO_SPACE.has(code));
}
