import type { PackCache } from '@quarry/content';
import type { PreparerRoom } from '@quarry/nova';
import { isSameDisk } from '../../common/is-same-disk.ts';
import { readDiskRoom } from '../../images/cache-budget.ts';

interface RoomDeps {
  readonly cache: Pick<PackCache, 'evict'>;
  readonly cacheBudget: { reachableBytes(): Promise<number>; freeBytes(): Promise<number> };
  readonly stayWithinBudget: (neededBytes: number) => Promise<void>;
}

interface RoomSettings {
  readonly instancesPath: string;
  readonly dataDirectory: string;
  /** Maximum size of the cache. */
  readonly maxBytes: number;
}

export function createPreparerRoom(
  { cache, cacheBudget, stayWithinBudget }: RoomDeps,
  { instancesPath, dataDirectory, maxBytes }: RoomSettings,
): PreparerRoom {
  let reservedBytes = 0;
  const isShared = (): Promise<boolean> => isSameDisk(instancesPath, dataDirectory);
  return {
    isShared,
    async reserveInCache(bytes) {
      const { keptBytes, protectedBytes } = await cache.evict(Infinity); // evicts nothing, and only counts
      const roomBytes = (await isShared())
        ? Math.min(maxBytes - protectedBytes, await cacheBudget.reachableBytes())
        : (await cacheBudget.freeBytes()) + keptBytes - protectedBytes;
      if (bytes > Math.max(0, roomBytes - reservedBytes)) return undefined;
      reservedBytes += bytes;
      return { [Symbol.dispose]: () => void (reservedBytes -= bytes) };
    },
    async fitsOnDisk(bytes) {
      if (await isShared()) return bytes <= (await cacheBudget.reachableBytes());
      return bytes <= (await readDiskRoom(instancesPath)).freeBytes;
    },
    async evictFor(bytes) {
      if (await isShared()) await stayWithinBudget(bytes);
    },
  };
}
