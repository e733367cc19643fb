import { rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import type { ImageCatalog, PackCache } from '@quarry/content';
import { createLifecycle } from '@quarry/runtime';
import type { Clock, Comparisons, FileNames, Logger } from '@quarry/runtime';
import { openDatabase, openFailure } from './database.ts';
import type { Database, IndexDamage } from './database.ts';
import { createDiskImageCatalog } from './disk-image-catalog.ts';
import { openDiskPackCache } from './disk-pack-cache.ts';
import { emptyOlderCache } from './empty-older-cache.ts';
import { ioError, isDiskFull } from './errors.ts';
import {
  BLOCK_BYTES,
  listPackFiles,
  packFile,
  lockedError,
  namesIn,
  openCacheDirectory,
  removeLockHolder,
  writeLockHolder,
} from './cache-directory.ts';
import type { CacheDirectory } from './cache-directory.ts';
import { cacheSettings } from './cache-settings.ts';
import type { CacheOptions, CacheSettings } from './cache-settings.ts';

/** Free space for opening the index on a full disk. */
const OPENING_BYTES = 64 * 2 ** 20;

/** The packs and images of a directory. */
export interface DiskCache {
  readonly packs: Required<PackCache>;
  readonly images: ImageCatalog;
  /** Undefined if the index was never damaged. */
  readonly indexDamage: IndexDamage | undefined;
  /** Ends all calls, makes everything durable, and releases the directory. */
  close(): Promise<void>;
}

export interface DiskCacheDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  /** Creates and removes the names of image files. Default: this process does that. */
  readonly fileNames?: FileNames | undefined;
  /** Lets the cache remember which chunks it has verified. Default: `OpenChunks.findDamaged` reads each time. */
  readonly comparisons?: Comparisons | undefined;
  /** Deletes the caller's state that refers to a cache of an older format. Runs with the lock, again after a crash. */
  readonly onOlderCacheEmptied?: () => Promise<void>;
}

/**
 * Opens the cache in `options.directory`, or creates one. A cache of an older format is emptied.
 * @throws CacheError CACHE_LOCKED, CACHE_VERSION, CACHE_UNUSABLE, CACHE_DISK_FULL or CACHE_IO
 */
export async function createDiskCache(deps: DiskCacheDeps, options: CacheOptions): Promise<DiskCache> {
  const settings = cacheSettings(options);
  const { clock, fileNames, comparisons } = deps;
  const logger = deps.logger.child({ cache: settings.directory });
  const directory = await openCacheDirectory(settings.directory, settings.spareIndex);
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
    await emptyOlderCache(directory, database, { logger, onEmptied: deps.onOlderCacheEmptied });
    await clearStages(directory);
    const packs = await openDiskPackCache({ clock, logger, database, directory, fileNames, comparisons }, settings);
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
    throw ioError(error, `opening the cache in ${directory.path}`, { directory: directory.path });
  }
}

/** Size of LevelDB's block cache. */
const INDEX_CACHE_BYTES = 8 * 2 ** 20;

async function openIndex(directory: CacheDirectory, settings: CacheSettings, logger: Logger): Promise<Database> {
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
async function removeOldestPacks(directory: CacheDirectory, logger: Logger): Promise<void> {
  await clearStages(directory);
  const { packs } = await listPackFiles(directory.packs);
  const images = (await namesIn(directory.images)).map((name) => join(directory.images, name));
  const files = await Promise.all(
    [...Array.from(packs, (id) => packFile(directory.packs, id)), ...images].map(async (path) => {
      const { blocks, mtimeMs, nlink } = await stat(path);
      return { path, bytes: nlink > 1 ? 0 : BLOCK_BYTES * blocks, mtimeMs };
    }),
  );
  let bytes = 0;
  for (const file of files.sort((a, b) => a.mtimeMs - b.mtimeMs)) {
    if (bytes >= OPENING_BYTES) break;
    if (file.bytes === 0) continue; // deleting it would free nothing
    await rm(file.path, { force: true });
    bytes += file.bytes;
  }
  logger.warn('the disk was full, so the oldest packs were evicted to open the cache', { bytes });
}

/** Unfinished packs are useless after the end of their process. */
async function clearStages(directory: CacheDirectory): Promise<void> {
  for (const name of await namesIn(directory.stages)) {
    await rm(join(directory.stages, name), { recursive: true, force: true });
  }
}
