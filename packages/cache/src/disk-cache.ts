import { rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import type { ImageCatalog, PackCache } from '@quarry/content';
import { createLifecycle } from '@quarry/runtime';
import type { Clock, DirectoryOperations, Logger } from '@quarry/runtime';
import { openDatabase, openFailure } from './database.ts';
import type { Database, IndexDamage } from './database.ts';
import { createDiskImageCatalog } from './disk-image-catalog.ts';
import { openDiskPackCache } from './disk-pack-cache.ts';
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

/** Space to free on a full disk so that the index can be opened. */
const OPENING_BYTES = 64 * 2 ** 20;

/** The pack cache and image catalog stored in one cache directory. */
export interface DiskCache {
  readonly packs: Required<PackCache>;
  readonly images: ImageCatalog;
  /** Undefined unless the index was found to be corrupt or lost. */
  readonly indexDamage: IndexDamage | undefined;
  /** Stops all operations, syncs all data to disk, and releases the directory lock. */
  close(): Promise<void>;
}

export interface DiskCacheDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  /** Creates, links and deletes the directory entries of image files. By default this process does so itself. */
  readonly directoryOperations?: DirectoryOperations | undefined;
  /** Called with the path of each file in which corrupt or unreadable chunks were found. Must not throw. */
  readonly onDamaged?: ((path: string) => void) | undefined;
}

/**
 * Opens or creates the cache in `options.directory`.
 * @throws CacheError CACHE_LOCKED, CACHE_VERSION, CACHE_UNUSABLE, CACHE_DISK_FULL or CACHE_IO
 */
export async function createDiskCache(deps: DiskCacheDeps, options: CacheOptions): Promise<DiskCache> {
  const settings = cacheSettings(options);
  const { clock, directoryOperations, onDamaged } = deps;
  const logger = deps.logger.child({ cache: settings.directory });
  const directory = await openCacheDirectory(settings.directory, settings.fallbackIndex);
  if (directory.index === settings.fallbackIndex) {
    const message =
      "the cache's file system cannot sync directories, so the index is stored elsewhere and pins are lost on reboot";
    logger.warn(message, { index: directory.index });
  }
  const lifecycle = createLifecycle();
  try {
    const database = await openIndex(directory, settings, logger);
    lifecycle.onClose('the index', () => database.close());
    // Opening the index acquired the cache lock.
    await writeLockHolder(directory, logger);
    lifecycle.onClose('the holder file', () => removeLockHolder(directory));
    await clearStages(directory);
    const packs = await openDiskPackCache(
      { clock, logger, database, directory, directoryOperations, onDamaged },
      settings,
    );
    lifecycle.onClose('the pack cache', () => packs.close());
    const images = createDiskImageCatalog({ database, logger, directory: directory.path });
    lifecycle.onClose('the image catalog', () => images.close());
    return {
      packs,
      images,
      get indexDamage() {
        return database.damage ?? (packs.hasLostIndex ? 'lost' : undefined);
      },
      close: () => lifecycle.close(),
    };
  } catch (error) {
    await lifecycle.close().catch(() => {}); // report the original error instead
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
 * Deletes the oldest pack and image files, because LevelDB needs a few MiB to open the index and normal eviction cannot
 * run until it is open. Startup recovery then detects that the files are missing.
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

/** Deletes staging files, which are useless once the process that was writing them has exited. */
async function clearStages(directory: CacheDirectory): Promise<void> {
  for (const name of await namesIn(directory.stages)) {
    await rm(join(directory.stages, name), { recursive: true, force: true });
  }
}
