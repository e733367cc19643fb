import { statfs } from 'node:fs/promises';
import type { PackId } from '@quarry/content';
import { formatBytes } from '@quarry/runtime';
import { CacheError, ioError } from './errors.ts';

/**
 * Reserves free disk space for other programs and for the index, which must still be able to record chunk state, pins
 * and evictions when no more chunks fit. Queries the file system every few MiB, and estimates the free space in between
 * by subtracting the bytes written.
 */
export interface FreeSpace {
  /**
   * Evicts packs if writing `bytes` would use reserved space. `packs` are the packs being written.
   * @throws CacheError CACHE_DISK_FULL if eviction does not free enough space
   */
  reserve(bytes: number, packs?: readonly PackId[]): Promise<void>;
  /** Like `reserve`, but for a pack's metadata, which is allowed to use the space reserved for other programs. */
  reserveForEntry(bytes: number): Promise<void>;
}

export interface FreeSpaceOptions {
  readonly directory: string;
  readonly reserveBytes: number;
  /**
   * Free space to reserve, as a fraction (0 to 1) of the file system. The larger of this and `reserveBytes` applies.
   */
  readonly reserveFraction: number;
  /** Whether writes to this pack can ignore `reserveFraction`, and have to leave only `reserveBytes` free. */
  readonly mayUseReserve: (pack: PackId) => boolean;
  /** Evicts unused packs totaling at least `bytes`, or all unused packs if they total less. */
  readonly evict: (bytes: number) => Promise<void>;
}

const RECHECK_BYTES = 16 * 2 ** 20;
/**
 * Extra space to free on each eviction, as a fraction of the file system, so that the next writes do not trigger
 * another eviction.
 */
const SLACK_FRACTION = 0.01;

export function createFreeSpace(options: FreeSpaceOptions): FreeSpace {
  const { directory, reserveBytes, reserveFraction, mayUseReserve, evict } = options;
  let freeBytes = 0;
  let reserved = reserveBytes;
  let slackBytes = 0;
  let trustedBytes = 0;
  let evicting: Promise<void> | undefined;

  const request = async (): Promise<void> => {
    const { bavail, blocks, bsize } = await statfs(directory).catch((error: unknown) => {
      throw ioError(error, `checking the free space in ${directory}`, { directory });
    });
    freeBytes = bavail * bsize;
    reserved = Math.max(reserveBytes, reserveFraction * blocks * bsize);
    slackBytes = SLACK_FRACTION * blocks * bsize;
    trustedBytes = RECHECK_BYTES;
  };
  /**
   * `keep` returns the number of bytes that must stay free. It is a function because each statfs call may reveal that
   * the file system was resized.
   */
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
        `${directory} has ${formatBytes(freeBytes)} free, and ${formatBytes(keep())} is reserved for other programs. Free some space, or lower cache.maxBytes`,
        { details: { directory, freeBytes, reserveBytes: keep() }, canRetry: true },
      );
    }
    freeBytes -= bytes;
    trustedBytes -= bytes;
  };
  return {
    reserve: (bytes, packs = []) => reserve(bytes, () => (packs.some(mayUseReserve) ? reserveBytes : reserved)),
    reserveForEntry: (bytes) => reserve(bytes, () => reserveBytes),
  };
}
