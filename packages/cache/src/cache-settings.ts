/** Sizes are in bytes, times in milliseconds. */
export interface CacheOptions {
  /** Directory of the cache, created if missing. Only one process can use it. */
  readonly directory: string;
  /** Directory for the index, if it cannot be on the file system of the cache. It may be lost at any restart. */
  readonly spareIndex?: string;
  /** Whether an evicted pack stays known, without chunks. A seeder serves the descriptors of all signed images. */
  readonly keepsDescriptors?: boolean;
  /** Data is synced after this number of bytes. */
  readonly syncBytes?: number;
  /** Data is synced after this time. After a crash, unsynced data is lost. */
  readonly syncDelayMs?: number;
  /** If more bytes arrive within `syncDelayMs`, the sync is postponed. Image files are synced in steps of this size. */
  readonly busyBytes?: number;
  /** Maximum time for which a sync is postponed. */
  readonly maxSyncDelayMs?: number;
  /** Maximum amount of unsynced data. Writers wait if the disk is slower than the network. */
  readonly maxUnsyncedBytes?: number;
  /** Delay before the last use of packs is saved. */
  readonly recencyDelayMs?: number;
  /** Maximum number of open pack files, not counting those in use and unsynced ones. */
  readonly maxOpenFiles?: number;
  /** Memory for descriptors. That of a full pack has about 147 KB. */
  readonly descriptorCacheBytes?: number;
  /** Free disk space that packs do not use, so that the index can always be written. */
  readonly reserveBytes?: number;
  /** The same as a part of the file system, 0 to 1. The larger value counts. */
  readonly reservePart?: number;
  /** Size of LevelDB's write buffer. It may use twice as much memory. */
  readonly indexWriteBufferBytes?: number;
}

export type CacheSettings = Required<CacheOptions>;

export const cacheDefaults: Readonly<Omit<CacheSettings, 'directory'>> = Object.freeze({
  spareIndex: '',
  keepsDescriptors: false,
  syncBytes: 2 ** 30,
  syncDelayMs: 500,
  busyBytes: 32 * 2 ** 20,
  maxSyncDelayMs: 5000,
  maxUnsyncedBytes: 2 * 2 ** 30,
  recencyDelayMs: 60_000,
  maxOpenFiles: 256,
  descriptorCacheBytes: 32 * 2 ** 20,
  reserveBytes: 64 * 2 ** 20,
  reservePart: 0,
  indexWriteBufferBytes: 8 * 2 ** 20,
});

/**
 * Adds the defaults.
 * @throws TypeError for an unknown name or an invalid number
 */
export function cacheSettings(options: CacheOptions): CacheSettings {
  const { directory, spareIndex: _index, keepsDescriptors: _keeps, ...tuning } = options;
  if (typeof directory !== 'string' || directory === '') throw new TypeError('a cache needs a directory');
  for (const [name, value] of Object.entries(tuning)) {
    if (!Object.hasOwn(cacheDefaults, name)) throw new TypeError(`a cache has no option ${name}`);
    if (typeof value !== 'number' || !(value >= 0)) throw new TypeError(`${name} must be 0 or more, not ${value}`);
  }
  return { ...cacheDefaults, ...options };
}
