import { statfs } from 'node:fs/promises';
import type { EvictionReport, PackCache } from '@quarry/content';
import { formatBytes } from '@quarry/runtime';
import type { Clock, Logger } from '@quarry/runtime';
import type { Warnings } from '../common/warnings.ts';
import type { Metrics } from '../metrics/metrics.ts';
import { createCacheReservations } from './cache-reservations.ts';

/**
 * Caching an image can start if this much space is available, even if the image is larger. Zeros and deduplicated
 * chunks take no space, so an image's size does not indicate how much it needs.
 */
const MIN_SPACE_BYTES = 64 * 2 ** 20;

interface CacheLimits {
  readonly maxBytes: number;
  /** The fraction of the file system (0 to 1) that is reserved for other programs. */
  readonly minFree: number;
  /** A reserve in bytes. The larger of this and `minFree` applies. */
  readonly minFreeBytes?: number;
}

export interface DiskSpace {
  readonly freeBytes: number;
  readonly totalBytes: number;
}

const EVERY_MS = 10_000;
/**
 * Between the regular checks, free space is polled often enough that a program writing at this rate cannot fill the
 * disk unnoticed.
 */
const FASTEST_BYTES_PER_MS = 4 * 2 ** 20;
const MIN_POLL_MS = 20;
const MAX_POLL_MS = 1000;
/** The time a seeder is given after an upload or offer to pin the snapshot and release less valuable replicas. */
const DECISION_MS = 30_000;

function reserveOf({ totalBytes }: DiskSpace, { minFree, minFreeBytes = 0 }: CacheLimits): number {
  return Math.max(minFree * totalBytes, minFreeBytes);
}

/** Returns the number of bytes that the cache is currently allowed to occupy. */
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

/** Evicts images when the cache exceeds its size limit, or when other programs need space on its file system. */
export function createCacheBudget(deps: CacheBudgetDeps, limits: CacheLimits) {
  const { cache, metrics, warnings, clock, logger } = deps;
  let isClosed = false;
  let cancelCheck = (): void => {};
  let checking: Promise<void> | undefined;
  let decidedAtMs = -Infinity;
  let dueAtMs = -Infinity;
  let freeAtLastPoll = 0;
  let cachedAtLastPoll = 0;

  /**
   * Evicts down to `allowed` bytes. After an upload, pinned replicas are kept until the seeder has had time to decide
   * which ones to release. The seeder allocates capacity fairly, whereas LRU eviction would let one tenant's uploads
   * displace all other tenants' replicas.
   */
  const evict = async (allowed: number, hasDiskSpace: boolean): Promise<EvictionReport> => {
    // Restrict eviction to unpinned packs. Without `only`, the cache would also evict weakly pinned ones.
    if (hasDiskSpace && clock.now() < decidedAtMs)
      return await cache.evict(0, { only: new Set(cache.evictable(allowed)) });
    await deps.makeSpace?.(allowed);
    return await cache.evict(allowed);
  };

  /** Enforces the budget now. `neededBytes` is the amount that another program is about to write. */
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
        logger.warn('evicted least recently used images because other programs need disk space', {
          evictedBytes,
          ...space,
        });
      if (keptBytes > limits.maxBytes && clock.now() >= decidedAtMs)
        logger.warn('the cache exceeds cache.maxBytes, but no more images can be evicted', {
          keptBytes,
          protectedBytes,
          ...limits,
        });
      freeBytes += evictedBytes;
    }
    const isShort = freeBytes < minFreeBytes;
    const sizes = `${formatBytes(freeBytes)} is free, but ${formatBytes(minFreeBytes)} is reserved for other programs`;
    const fix = 'Free up disk space or lower cache.minFree';
    warnings.set(
      'disk',
      isShort ? `the cache disk is nearly full: ${sizes}. Quarry is not caching new images. ${fix}` : undefined,
    );
  };
  /** Checks the free space, evicts if necessary, and resolves to the delay until the next check. */
  const poll = async (): Promise<number> => {
    if (deps.cacheLoss?.().aborted) return EVERY_MS;
    const space = await deps.readCapacity();
    const isFilling = space.freeBytes < Math.min(freeAtLastPoll, reserveOf(space, limits));
    freeAtLastPoll = space.freeBytes;
    const { cachedBytes } = cache.usage();
    const hasChunks = cachedBytes > 0;
    const isOutgrowing = cachedBytes > Math.max(cachedAtLastPoll, limits.maxBytes);
    cachedAtLastPoll = cachedBytes;
    const isDue = clock.now() >= dueAtMs;
    if (isDue) dueAtMs = clock.now() + EVERY_MS;
    if (isDue || isOutgrowing || (isFilling && hasChunks)) await keep();
    if (!hasChunks) return MAX_POLL_MS;
    return Math.min(MAX_POLL_MS, Math.max(MIN_POLL_MS, space.freeBytes / FASTEST_BYTES_PER_MS));
  };
  const check = (): void => {
    checking = poll()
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
    reserve: createCacheReservations(
      {
        cache,
        mayEvictPins: () => clock.now() >= decidedAtMs,
        onEvicted: (bytes) => metrics.count('quarry_cache_evicted_bytes_total', bytes),
      },
      limits.maxBytes,
    ),
    /**
     * Call this every few seconds while this host is chunking or offering a snapshot. Pins are then retained even if
     * the cache is over its limit, unless guests need the disk space.
     */
    noteUpload(): void {
      decidedAtMs = clock.now() + DECISION_MS;
    },
    /**
     * Returns how much the cache can grow without evicting, after setting aside `otherBytes` of its disk for other
     * files.
     */
    async freeBytes(otherBytes = 0): Promise<number> {
      const { cachedBytes } = cache.usage();
      const space = await deps.readCapacity();
      return allowedBytes(cachedBytes, { ...space, freeBytes: space.freeBytes - otherBytes }, limits) - cachedBytes;
    },
    /**
     * Returns the space that would be available to other files on the cache disk if everything evictable were evicted.
     */
    async reachableBytes(): Promise<number> {
      const { freeBytes } = await deps.readCapacity();
      const { keptBytes, protectedBytes } = await cache.evict(Infinity); // only counts; evicts nothing
      return freeBytes + keptBytes - protectedBytes - (limits.minFreeBytes ?? 0);
    },
    /** Whether there is enough disk space to start caching an image, after evicting others. Returns true if unknown. */
    async hasSpace(imageBytes: number): Promise<boolean> {
      const space = await deps.readCapacity().catch(() => undefined); // `keep` reports an unresponsive disk
      const maxBytes = Math.min(imageBytes, MIN_SPACE_BYTES);
      return !space || allowedBytes(cache.usage().cachedBytes, space, { ...limits, maxBytes }) >= maxBytes;
    },
    /**
     * Starts periodic checks, which are needed because guests' reads and local copies fill the cache without
     * reserving space, and other programs fill its disk. Call this once the process holds references to the images that must not be evicted.
     * Further calls have no effect.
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
