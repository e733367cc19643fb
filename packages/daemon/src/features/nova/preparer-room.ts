import type { PackCache } from '@quarry/content';
import type { PreparerRoom } from '@quarry/nova';
import { allowedBytes, readDiskRoom } from '../../images/cache-budget.ts';

interface RoomDeps {
  readonly cache: Pick<PackCache, 'evict'>;
  readonly cacheBudget: { freeBytes(): Promise<number> };
}

/** `minFree` is the part of the file system of `instancesPath`, 0 to 1, that is left to other programs. */
export function createPreparerRoom(
  { cache, cacheBudget }: RoomDeps,
  { instancesPath, minFree }: { readonly instancesPath: string; readonly minFree: number },
): PreparerRoom {
  let reservedBytes = 0;
  const findEvictableBytes = async (): Promise<number> => {
    const { keptBytes, protectedBytes } = await cache.evict(Infinity); // evicts nothing, and only counts
    return keptBytes - protectedBytes;
  };
  return {
    async reserveInCache(bytes) {
      let roomBytes = await cacheBudget.freeBytes();
      if (reservedBytes + bytes > roomBytes) roomBytes += await findEvictableBytes();
      if (bytes > Math.max(0, roomBytes - reservedBytes)) return undefined;
      reservedBytes += bytes;
      return { [Symbol.dispose]: () => void (reservedBytes -= bytes) };
    },
    async fitsOnDisk(bytes) {
      const room = await readDiskRoom(instancesPath);
      return bytes <= allowedBytes(await findEvictableBytes(), room, { maxBytes: Infinity, minFree });
    },
  };
}
