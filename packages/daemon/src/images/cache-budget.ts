import { statfs } from 'node:fs/promises';
import type { EvictionReport, PackCache } from '@quarry/content';
import { formatBytes } from '@quarry/runtime';
import type { Clock, Logger } from '@quarry/runtime';
import type { Warnings } from '../common/warnings.ts';
import type { Metrics } from '../metrics/metrics.ts';

/** Zeros and known chunks take no space, so the size of an image does not show how much room it needs. */
const MIN_SPACE_BYTES = 64 * 2 ** 20;

interface CacheLimits {
  readonly maxBytes: number;
  /** Part of the file system, 0 to 1, that is left to other programs. */
  readonly minFree: number;
  /** The same in bytes. The larger value counts. */
  readonly minFreeBytes?: number;
}

export interface DiskSpace {
  readonly freeBytes: number;
  readonly totalBytes: number;
}

const EVERY_MS = 10_000;
/** Between those checks, the free space is read so often that a program with this speed cannot take it all unnoticed. */
const FASTEST_BYTES_PER_MS = 4 * 2 ** 20;
const MIN_LOOK_MS = 20;
const MAX_LOOK_MS = 1000;
/** Time after an upload or its offer in which a seeder pins the snapshot, and ends the copies that are worth less. */
const DECISION_MS = 30_000;

function reserveOf({ totalBytes }: DiskSpace, { minFree, minFreeBytes = 0 }: CacheLimits): number {
  return Math.max(minFree * totalBytes, minFreeBytes);
}

/** How many bytes the cache may take now. */
export function allowedBytes(cachedBytes: number, space: DiskSpace, limits: CacheLimits): number {
  return Math.max(0, Math.min(limits.maxBytes, cachedBytes + space.freeBytes - reserveOf(space, limits)));
}

interface CacheBudgetDeps {
  readonly cache: Pick<PackCache, 'usage' | 'evict' | 'evictable'>;
  readonly metrics: Metrics;
  readonly warnings: Warnings;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly readCapacity: () => Promise<DiskSpace>;
  /** See `PinService.makeSpace`. */
  readonly makeSpace?: (allowedBytes: number) => Promise<void>;
  readonly cacheLoss?: (() => AbortSignal) | undefined;
}

/** Evicts images when the cache takes more than its limit, or when others need room on its file system. */
export function createCacheBudget(deps: CacheBudgetDeps, limits: CacheLimits) {
  const { cache, metrics, warnings, clock, logger } = deps;
  let isClosed = false;
  let cancelCheck = (): void => {};
  let checking: Promise<void> | undefined;
  let decidedAtMs = -Infinity;
  let dueAtMs = -Infinity;
  let freeAtLastLook = 0;

  /** The cache evicts by last use, so one tenant's uploads would take the copies of all others. The seeder is fair. */
  const evict = async (allowed: number, hasDiskSpace: boolean): Promise<EvictionReport> => {
    // With `only`, the cache keeps the packs of weak pins.
    if (hasDiskSpace && clock.now() < decidedAtMs)
      return await cache.evict(0, { only: new Set(cache.evictable(allowed)) });
    await deps.makeSpace?.(allowed);
    return await cache.evict(allowed);
  };

  /** `neededBytes`: another program is about to write this much. */
  const keep = async (neededBytes = 0): Promise<void> => {
    if (deps.cacheLoss?.().aborted) return;
    const space = await deps.readCapacity();
    const { cachedBytes } = cache.usage();
    const raised = { ...limits, minFreeBytes: (limits.minFreeBytes ?? 0) + neededBytes };
    const allowed = allowedBytes(cachedBytes, space, raised);
    const minFreeBytes = reserveOf(space, limits);
    let { freeBytes } = space;
    if (cachedBytes > allowed) {
      const { evictedBytes, keptBytes, protectedBytes } = await evict(allowed, freeBytes >= reserveOf(space, raised));
      metrics.count('quarry_cache_evicted_bytes_total', evictedBytes);
      if (evictedBytes > 0 && allowed < limits.maxBytes)
        logger.warn('other programs need disk space, so images that were not used recently were deleted', {
          evictedBytes,
          ...space,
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
    const fix = 'Free some space, or lower cache.minFree';
    warnings.set(
      'disk',
      isShort ? `the disk of the cache is nearly full: ${sizes}. Quarry caches no new images. ${fix}` : undefined,
    );
  };
  /** Resolves to the time until the next look. */
  const look = async (): Promise<number> => {
    if (deps.cacheLoss?.().aborted) return EVERY_MS;
    const space = await deps.readCapacity();
    const isFilling = space.freeBytes < Math.min(freeAtLastLook, reserveOf(space, limits));
    freeAtLastLook = space.freeBytes;
    const hasChunks = cache.usage().cachedBytes > 0;
    const isDue = clock.now() >= dueAtMs;
    if (isDue) dueAtMs = clock.now() + EVERY_MS;
    if (isDue || (isFilling && hasChunks)) await keep();
    if (!hasChunks) return MAX_LOOK_MS;
    return Math.min(MAX_LOOK_MS, Math.max(MIN_LOOK_MS, space.freeBytes / FASTEST_BYTES_PER_MS));
  };
  const check = (): void => {
    checking = look()
      .catch((error: unknown) => {
        logger.error('eviction failed', { error });
        return EVERY_MS;
      })
      .then((pauseMs) => {
        if (!isClosed) cancelCheck = clock.after(pauseMs, check);
      });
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
      const space = await deps.readCapacity();
      return allowedBytes(cachedBytes, { ...space, freeBytes: space.freeBytes - otherBytes }, limits) - cachedBytes;
    },
    /** Bytes that other files can take on the disk of the cache, if that evicts all that it can. */
    async reachableBytes(): Promise<number> {
      const { freeBytes } = await deps.readCapacity();
      const { keptBytes, protectedBytes } = await cache.evict(Infinity); // evicts nothing, and only counts
      return freeBytes + keptBytes - protectedBytes - (limits.minFreeBytes ?? 0);
    },
    /** Whether the disk has room for the start of an image, if the cache evicts others. True if that is unknown. */
    async hasSpace(imageBytes: number): Promise<boolean> {
      const space = await deps.readCapacity().catch(() => undefined); // `keep` reports a disk that does not answer
      const maxBytes = Math.min(imageBytes, MIN_SPACE_BYTES);
      return !space || allowedBytes(cache.usage().cachedBytes, space, { ...limits, maxBytes }) >= maxBytes;
    },
    /**
     * Checks regularly from now on: downloads fill the cache without asking, and other programs fill its disk.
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

export async function readDiskSpace(directory: string): Promise<DiskSpace> {
  const { bavail, blocks, bsize } = await statfs(directory);
  return { freeBytes: bavail * bsize, totalBytes: blocks * bsize };
}
