import type { PackCache } from '@quarry/content';
import type { PreparerSpace } from '@quarry/nova';
import { isSameDisk } from '../../common/is-same-disk.ts';
import { readDiskSpace } from '../../images/cache-budget.ts';

interface SpaceDeps {
  readonly cache: Pick<PackCache, 'evict'>;
  readonly cacheBudget: { reachableBytes(): Promise<number>; freeBytes(): Promise<number> };
  readonly stayWithinBudget: (neededBytes: number) => Promise<void>;
}

interface SpaceSettings {
  readonly instancesPath: string;
  readonly dataDirectory: string;
  /** Maximum size of the cache. */
  readonly maxBytes: number;
}

export function createPreparerSpace(
  { cache, cacheBudget, stayWithinBudget }: SpaceDeps,
  { instancesPath, dataDirectory, maxBytes }: SpaceSettings,
): PreparerSpace {
  let reservedBytes = 0;
  const isShared = (): Promise<boolean> => isSameDisk(instancesPath, dataDirectory);
  return {
    isShared,
    async reserveInCache(bytes) {
      const { keptBytes, protectedBytes } = await cache.evict(Infinity); // only counts; evicts nothing
      const capacityBytes = (await isShared())
        ? Math.min(maxBytes - protectedBytes, await cacheBudget.reachableBytes())
        : (await cacheBudget.freeBytes()) + keptBytes - protectedBytes;
      if (bytes > Math.max(0, capacityBytes - reservedBytes)) return undefined;
      reservedBytes += bytes;
      return { [Symbol.dispose]: () => void (reservedBytes -= bytes) };
    },
    async fitsOnDisk(bytes) {
      if (await isShared()) return bytes <= (await cacheBudget.reachableBytes());
      return bytes <= (await readDiskSpace(instancesPath)).freeBytes;
    },
    async evictFor(bytes) {
      if (await isShared()) await stayWithinBudget(bytes);
    },
  };
}
