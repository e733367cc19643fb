/** Sizes are in bytes, times in milliseconds. */
export interface CacheOptions {
  /** The cache directory, which is created if missing. Only one process can use it at a time. */
  readonly directory: string;
  /** Directory for the index if the cache's file system cannot hold it. Its contents may be lost on any restart. */
  readonly fallbackIndex?: string;
  /**
   * Whether to retain a pack's descriptor when its chunks are evicted. A seeder needs this because it serves the
   * descriptors of all signed images.
   */
  readonly keepsDescriptors?: boolean;
  /** Amount of written data that triggers a sync. */
  readonly syncBytes?: number;
  /** Delay between a write and its sync. Unsynced data is lost in a crash. */
  readonly syncDelayMs?: number;
  /**
   * A sync is postponed if more than this amount is written within `syncDelayMs`. Writes to image files instead trigger
   * a sync each time they reach this amount.
   */
  readonly busyBytes?: number;
  /** Maximum time that a sync can be postponed. */
  readonly maxSyncDelayMs?: number;
  /**
   * Maximum amount of unsynced data. Writers block at this limit, which applies when the disk is slower than the
   * network.
   */
  readonly maxUnsyncedBytes?: number;
  /** Delay before the packs' last-use times are persisted. */
  readonly recencyDelayMs?: number;
  /** Maximum number of open pack files, excluding files that are in use or have unsynced writes. */
  readonly maxOpenFiles?: number;
  /** Memory limit for cached descriptors. The descriptor of a full pack takes about 147 KB. */
  readonly descriptorCacheBytes?: number;
  /** Disk space that packs must leave free, so that the index can always be written. */
  readonly reserveBytes?: number;
  /**
   * Free space to reserve, as a fraction (0 to 1) of the file system. The larger of this and `reserveBytes` applies.
   */
  readonly reserveFraction?: number;
  /** Size of LevelDB's write buffer. LevelDB may use twice this much memory. */
  readonly indexWriteBufferBytes?: number;
}

export type CacheSettings = Required<CacheOptions>;

export const cacheDefaults: Readonly<Omit<CacheSettings, 'directory'>> = Object.freeze({
  fallbackIndex: '',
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
  reserveFraction: 0,
  indexWriteBufferBytes: 8 * 2 ** 20,
});

/**
 * Validates the options and fills in the defaults.
 * @throws TypeError for an unknown option or an invalid number
 */
export function cacheSettings(options: CacheOptions): CacheSettings {
  const { directory, fallbackIndex: _index, keepsDescriptors: _keeps, ...tuning } = options;
  if (typeof directory !== 'string' || directory === '') throw new TypeError('the cache directory is required');
  for (const [name, value] of Object.entries(tuning)) {
    if (!Object.hasOwn(cacheDefaults, name)) throw new TypeError(`unknown cache option ${name}`);
    if (typeof value !== 'number' || !(value >= 0)) throw new TypeError(`${name} must be 0 or more, not ${value}`);
  }
  return { ...cacheDefaults, ...options };
}
