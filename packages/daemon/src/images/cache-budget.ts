import { statfs } from 'node:fs/promises';
import type { EvictionReport, PackCache } from '@quarry/content';
import { formatBytes } from '@quarry/runtime';
import type { Clock, Logger } from '@quarry/runtime';
import type { Warnings } from '../common/warnings.ts';
import type { Metrics } from '../metrics/metrics.ts';

/** Zeros and known chunks take no space, so the size of an image does not show how much room it needs. */
const MIN_ROOM_BYTES = 64 * 2 ** 20;

interface CacheLimits {
  readonly maxBytes: number;
  /** Part of the file system, 0 to 1, that is left to other programs. */
  readonly minFree: number;
}

export interface DiskRoom {
  readonly freeBytes: number;
  readonly totalBytes: number;
}

const EVERY_MS = 10_000;
/** Time after an upload or its offer in which a seeder pins the snapshot, and ends the copies that are worth less. */
const DECISION_MS = 30_000;

/** How many bytes the cache may take now. */
export function allowedBytes(cachedBytes: number, { freeBytes, totalBytes }: DiskRoom, limits: CacheLimits): number {
  return Math.max(0, Math.min(limits.maxBytes, cachedBytes + freeBytes - limits.minFree * totalBytes));
}

/** Evicts images when the cache takes more than its limit, or when others need room on its file system. */
export function createCacheBudget(
  deps: {
    readonly cache: Pick<PackCache, 'usage' | 'evict' | 'evictable'>;
    readonly metrics: Metrics;
    readonly warnings: Warnings;
    readonly clock: Clock;
    readonly logger: Logger;
    readonly readRoom: () => Promise<DiskRoom>;
    /** See `PinService.makeRoom`. */
    readonly makeRoom?: (allowedBytes: number) => Promise<void>;
    readonly cacheLoss?: (() => AbortSignal) | undefined;
  },
  limits: CacheLimits,
) {
  const { cache, metrics, warnings, clock, logger } = deps;
  let isClosed = false;
  let cancelCheck = (): void => {};
  let checking: Promise<void> | undefined;
  let decidedAtMs = -Infinity;

  /** The cache evicts by last use, so one tenant's uploads would take the copies of all others. The seeder is fair. */
  const evict = async (allowed: number, room: DiskRoom): Promise<EvictionReport> => {
    const hasDiskRoom = room.freeBytes >= limits.minFree * room.totalBytes;
    // With `only`, the cache keeps the packs of weak pins.
    if (hasDiskRoom && clock.now() < decidedAtMs)
      return await cache.evict(0, { only: new Set(cache.evictable(allowed)) });
    await deps.makeRoom?.(allowed);
    return await cache.evict(allowed);
  };

  const keep = async (): Promise<void> => {
    if (deps.cacheLoss?.().aborted) return;
    const room = await deps.readRoom();
    const { cachedBytes } = cache.usage();
    const allowed = allowedBytes(cachedBytes, room, limits);
    const minFreeBytes = limits.minFree * room.totalBytes;
    let { freeBytes } = room;
    if (cachedBytes > allowed) {
      const { evictedBytes, keptBytes, protectedBytes } = await evict(allowed, room);
      metrics.count('quarry_cache_evicted_bytes_total', evictedBytes);
      if (evictedBytes > 0 && allowed < limits.maxBytes)
        logger.warn('other programs need disk space, so images that were not used recently were deleted', {
          evictedBytes,
          ...room,
        });
      if (keptBytes > limits.maxBytes && clock.now() >= decidedAtMs)
        logger.warn('the cache is larger than cache.maxBytes, but no more images can be evicted', {
          keptBytes,
          protectedBytes,
          ...limits,
        });
      freeBytes += evictedBytes;
    }
    const isShort = freeBytes < minFreeBytes;
    const sizes = `${formatBytes(freeBytes)} are free, but ${formatBytes(minFreeBytes)} are reserved for other programs`;
    const remedy = 'Free some space, or lower cache.minFree';
    warnings.set(
      'disk',
      isShort ? `the disk of the cache is nearly full: ${sizes}. Quarry caches no new images. ${remedy}` : undefined,
    );
  };
  const checkLater = (): void => {
    if (!isClosed) cancelCheck = clock.after(EVERY_MS, check);
  };
  const check = (): void => {
    checking = keep()
      .catch((error: unknown) => logger.error('eviction failed', { error }))
      .finally(checkLater);
  };
  return {
    keep,
    /**
     * Call it every few seconds while this host cuts or offers a snapshot. Pins then stay although the cache is too
     * large, unless guests need the disk.
     */
    noteUpload(): void {
      decidedAtMs = clock.now() + DECISION_MS;
    },
    /** Bytes that the cache can take without evicting anything, if other files take `otherBytes` more of its disk. */
    async freeBytes(otherBytes = 0): Promise<number> {
      const { cachedBytes } = cache.usage();
      const room = await deps.readRoom();
      return allowedBytes(cachedBytes, { ...room, freeBytes: room.freeBytes - otherBytes }, limits) - cachedBytes;
    },
    /** Whether the disk has room for the start of an image, if the cache evicts others. True if that is unknown. */
    async hasRoom(imageBytes: number): Promise<boolean> {
      const room = await deps.readRoom().catch(() => undefined); // `keep` reports a disk that does not answer
      const maxBytes = Math.min(imageBytes, MIN_ROOM_BYTES);
      return !room || allowedBytes(cache.usage().cachedBytes, room, { ...limits, maxBytes }) >= maxBytes;
    },
    /**
     * Checks every few seconds from now on: downloads fill the cache without asking, and other programs fill its disk.
     * Call it when this process holds the images that it must not evict. A second call has no effect.
     */
    start(): void {
      if (!checking) check();
    },
    async close(): Promise<void> {
      isClosed = true;
      cancelCheck();
      await checking;
    },
  };
}

export async function readDiskRoom(directory: string): Promise<DiskRoom> {
  const { bavail, blocks, bsize } = await statfs(directory);
  return { freeBytes: bavail * bsize, totalBytes: blocks * bsize };
}
