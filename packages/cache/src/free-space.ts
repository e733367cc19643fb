import { statfs } from 'node:fs/promises';
import type { PackId } from '@quarry/content';
import { formatBytes } from '@quarry/runtime';
import { CacheError, ioError } from './errors.ts';

/**
 * Keeps a part of the disk free for other programs and for the index: the cache must be able to save marks, pins and
 * evictions when no more chunk fits. Checks the file system after every few MiB, and subtracts written bytes in
 * between.
 */
export interface FreeSpace {
  /**
   * Evicts packs if writing `bytes` would use the reserve. `packs` are those that get the bytes.
   * @throws CacheError CACHE_DISK_FULL if that is not enough
   */
  reserve(bytes: number, packs?: readonly PackId[]): Promise<void>;
  /** Like `reserve` for the description of a pack, which may use the space for other programs. */
  reserveForRecord(bytes: number): Promise<void>;
}

export interface FreeSpaceOptions {
  readonly directory: string;
  readonly reserveBytes: number;
  /** Part of the file system, 0 to 1. The larger reserve counts. */
  readonly reservePart: number;
  /** Whether chunks of this pack must leave only `reserveBytes`. */
  readonly mayUseReserve: (pack: PackId) => boolean;
  /** Evicts unused packs with a total size of at least `bytes`, or all unused packs if they are smaller. */
  readonly evict: (bytes: number) => Promise<void>;
}

const RECHECK_BYTES = 16 * 2 ** 20;
/** Additional space to free, as a part of the file system, so that the next writes need no eviction. */
const SLACK_PART = 0.01;

export function createFreeSpace(options: FreeSpaceOptions): FreeSpace {
  const { directory, reserveBytes, reservePart, mayUseReserve, evict } = options;
  let freeBytes = 0;
  let reserved = reserveBytes;
  let slackBytes = 0;
  let trustedBytes = 0;
  let evicting: Promise<void> | undefined;

  const request = async (): Promise<void> => {
    const { bavail, blocks, bsize } = await statfs(directory).catch((error: unknown) => {
      throw ioError(error, `reading the free space of ${directory}`, { directory });
    });
    freeBytes = bavail * bsize;
    reserved = Math.max(reserveBytes, reservePart * blocks * bsize);
    slackBytes = SLACK_PART * blocks * bsize;
    trustedBytes = RECHECK_BYTES;
  };
  /** Calls `keep` again after each check, because the size of the file system may have changed. */
  const reserve = async (bytes: number, keep: () => number): Promise<void> => {
    if (bytes > trustedBytes || freeBytes - bytes < keep()) await request();
    if (freeBytes - bytes < keep()) {
      evicting ??= evict(keep() + bytes - freeBytes + slackBytes).finally(() => (evicting = undefined));
      await evicting;
      await request();
    }
    if (freeBytes - bytes < keep()) {
      throw new CacheError(
        'CACHE_DISK_FULL',
        `${directory} has ${formatBytes(freeBytes)} free, and ${formatBytes(keep())} of it are reserved for other programs. Free some space, or lower cache.maxBytes`,
        { details: { directory, freeBytes, reserveBytes: keep() }, canRetry: true },
      );
    }
    freeBytes -= bytes;
    trustedBytes -= bytes;
  };
  return {
    reserve: (bytes, packs = []) => reserve(bytes, () => (packs.some(mayUseReserve) ? reserveBytes : reserved)),
    reserveForRecord: (bytes) => reserve(bytes, () => reserveBytes),
  };
}
