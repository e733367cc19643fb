import { rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import type { ImageCatalog, PackStore } from '@quarry/content';
import { createLifecycle } from '@quarry/runtime';
import type { Clock, Logger } from '@quarry/runtime';
import { openDatabase, openFailure } from './database.ts';
import type { Database, IndexDamage } from './database.ts';
import { createDiskImageCatalog } from './disk-image-catalog.ts';
import { openDiskPackStore } from './disk-pack-store.ts';
import { emptyOlderStore } from './empty-older-store.ts';
import { ioError, isDiskFull } from './errors.ts';
import {
  listPackFiles,
  packFile,
  lockedError,
  namesIn,
  openStoreDirectory,
  removeLockHolder,
  writeLockHolder,
} from './store-directory.ts';
import type { StoreDirectory } from './store-directory.ts';

/** Free space for opening the index on a full disk. */
const OPENING_BYTES = 64 * 2 ** 20;

/** The packs and images of a directory. */
export interface DiskStore {
  readonly packs: Required<PackStore>;
  readonly images: ImageCatalog;
  /** Undefined if the index was never damaged. */
  readonly indexDamage: IndexDamage | undefined;
  /** Ends all calls, makes everything durable, and releases the directory. */
  close(): Promise<void>;
}

export interface DiskStoreDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  /** Deletes the caller's state that refers to a store of an older format. Runs with the lock, again after a crash. */
  readonly onOlderStoreEmptied?: () => Promise<void>;
}

/**
 * Opens the store in `options.directory`, or creates one. A store of an older format is emptied.
 * @throws StoreError STORE_LOCKED, STORE_VERSION, STORE_UNUSABLE, STORE_DISK_FULL or STORE_IO
 */
export async function createDiskStore(deps: DiskStoreDeps, options: StoreOptions): Promise<DiskStore> {
  const settings = storeSettings(options);
  const { clock } = deps;
  const logger = deps.logger.child({ store: settings.directory });
  const directory = await openStoreDirectory(settings.directory, settings.spareIndex);
  if (directory.index === settings.spareIndex) {
    const message = 'this file system cannot sync a directory. The index is kept elsewhere, and a reboot removes pins';
    logger.warn(message, { index: directory.index });
  }
  const lifecycle = createLifecycle();
  try {
    const database = await openIndex(directory, settings, logger);
    lifecycle.onClose('the index', () => database.close());
    // From here on, this process has the lock.
    await writeLockHolder(directory, logger);
    lifecycle.onClose('the holder file', () => removeLockHolder(directory));
    await emptyOlderStore(directory, database, { logger, onEmptied: deps.onOlderStoreEmptied });
    await clearStages(directory);
    const packs = await openDiskPackStore({ clock, logger, database, directory }, settings);
    lifecycle.onClose('the packs', () => packs.close());
    const images = createDiskImageCatalog({ database, logger, directory: directory.path });
    lifecycle.onClose('the images', () => images.close());
    return {
      packs,
      images,
      get indexDamage() {
        return database.damage ?? (packs.hasLostIndex ? 'lost' : undefined);
      },
      close: () => lifecycle.close(),
    };
  } catch (error) {
    await lifecycle.close().catch(() => {}); // the first error is more important
    throw ioError(error, `opening the store in ${directory.path}`, { directory: directory.path });
  }
}

/** Size of LevelDB's block cache. */
const INDEX_CACHE_BYTES = 8 * 2 ** 20;

async function openIndex(directory: StoreDirectory, settings: StoreSettings, logger: Logger): Promise<Database> {
  const sizes = { cacheBytes: INDEX_CACHE_BYTES, writeBufferBytes: settings.indexWriteBufferBytes };
  const open = (): Promise<Database> => openDatabase(directory.index, { ...sizes, logger });
  try {
    return await open().catch(async (error: unknown) => {
      if (!isDiskFull(error)) throw error;
      await removeOldestPacks(directory, logger);
      return await open();
    });
  } catch (error) {
    if (openFailure(error).isLocked) throw await lockedError(directory, error);
    throw ioError(error, `opening the index ${directory.index}`, { directory: directory.path });
  }
}

/**
 * Deletes old packs, because the index needs a few MiB to open. On a full disk nothing else could evict packs. The
 * recovery then finds that the files are missing.
 */
async function removeOldestPacks(directory: StoreDirectory, logger: Logger): Promise<void> {
  await clearStages(directory);
  const { packs } = await listPackFiles(directory.packs);
  const images = (await namesIn(directory.images)).map((name) => join(directory.images, name));
  const files = await Promise.all(
    [...Array.from(packs, (id) => packFile(directory.packs, id)), ...images].map(async (path) => {
      const { blocks, mtimeMs, nlink } = await stat(path);
      return { path, bytes: nlink > 1 ? 0 : 512 * blocks, mtimeMs };
    }),
  );
  let bytes = 0;
  for (const file of files.sort((a, b) => a.mtimeMs - b.mtimeMs)) {
    if (bytes >= OPENING_BYTES) break;
    if (file.bytes === 0) continue; // deleting it would free nothing
    await rm(file.path, { force: true });
    bytes += file.bytes;
  }
  logger.warn('the disk was full, so the oldest packs were deleted to open the store', { bytes });
}

/** Unfinished packs are useless after the end of their process. */
async function clearStages(directory: StoreDirectory): Promise<void> {
  for (const name of await namesIn(directory.stages)) {
    await rm(join(directory.stages, name), { recursive: true, force: true });
  }
}

/** Sizes are in bytes, times in milliseconds. */
export interface StoreOptions {
  /** Directory of the store, created if missing. Only one process can use it. */
  readonly directory: string;
  /** Directory for the index, if it cannot be on the file system of the store. It may be lost at any restart. */
  readonly spareIndex?: string;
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

export type StoreSettings = Required<StoreOptions>;

export const storeDefaults: Readonly<Omit<StoreSettings, 'directory'>> = Object.freeze({
  spareIndex: '',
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
export function storeSettings(options: StoreOptions): StoreSettings {
  const { directory, spareIndex: _, ...numbers } = options;
  if (typeof directory !== 'string' || directory === '') throw new TypeError('a store needs a directory');
  for (const [name, value] of Object.entries(numbers)) {
    if (!Object.hasOwn(storeDefaults, name)) throw new TypeError(`a store has no option ${name}`);
    if (typeof value !== 'number' || !(value >= 0)) throw new TypeError(`${name} must be 0 or more, not ${value}`);
  }
  return { ...storeDefaults, ...options };
}
