import type { Stats } from 'node:fs';
import { stat } from 'node:fs/promises';
import type { ManifestId, PackId } from '@quarry/content';
import { createSemaphore, errorCode } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { createKeyedLock } from './calls.ts';
import type { Database } from './database.ts';
import { dropIfChanged, loseSource } from './leave-source.ts';
import { isFilling, isFinished } from './pack-source.ts';
import { findSharedPacks } from './pack-uses.ts';
import type { KnownPack } from './known-pack.ts';
import { BLOCK_BYTES, nameOfImageFile, prefixOfImageFile, TAKEN } from './cache-directory.ts';
import type { ImageSweeper, PackCacheParts } from './cache-parts.ts';

/** Time within which a caller must rename the temporary link that it received. */
const TAKE_WITHIN_MS = 60_000;
/** How long an unfinished image file on another file system is retained after its last write. */
const RESUME_WITHIN_MS = 600_000;
/**
 * Minimum fraction of an image file's disk usage that its packs must account for. Below this the file is evicted,
 * because the remainder does not count toward the cache's size limit.
 */
const MIN_COUNTED_FRACTION = 0.9;

type Parts = Pick<
  PackCacheParts,
  | 'batcher'
  | 'directories'
  | 'directory'
  | 'directoryOperations'
  | 'files'
  | 'known'
  | 'lifecycle'
  | 'marks'
  | 'onAbsent'
  | 'protections'
  | 'sources'
> & { readonly clock: Clock; readonly database: Database };

export function createImageSweeper(parts: Parts): ImageSweeper {
  const { known, directories } = parts;
  const sweeping = createSemaphore(1);
  const locks = createKeyedLock<string>();
  const unwanted = new Map<string, ReadonlySet<PackId>>();
  const isLocked = (path: string): boolean => locks.isBusy(prefixOfImageFile(path));

  /** Whether a temporary link is recent enough that the caller may still rename it. */
  const isRecent = async (path: string): Promise<boolean> => {
    const { ctimeMs } = await stat(path).catch(() => ({ ctimeMs: -Infinity }));
    return parts.clock.wallMs() - ctimeMs < TAKE_WITHIN_MS;
  };
  const removeIfEmpty = async (path: string): Promise<void> => {
    if (known.inFile(path).length > 0) return;
    parts.files.forget(path);
    await parts.sources.forget(path);
    await parts.directoryOperations.remove(path).catch(() => {
      // The process that owns the directory may be down. The file name is never reused, and the next sweep retries.
    });
  };
  return {
    lock: (prefix, work) => locks.run(prefix, work),
    removeIfEmpty,
    takeUnwanted() {
      const taken = new Map(unwanted);
      unwanted.clear();
      return taken;
    },
    sweep: ({ mayEvict = true } = {}) =>
      sweeping.run(async () => {
        unwanted.clear();
        for (const path of known.sourcePaths()) {
          if (!directories.hasFile(path) || isLocked(path)) continue;
          await locks.run(prefixOfImageFile(path), async () => {
            if (!(await checkFile(parts, path)) || !mayEvict) return;
            const needed = await evictFile(parts, path);
            if (needed.size > 0) unwanted.set(path, needed);
          });
        }
        for (const path of await directories.list()) {
          const isNeeded = path.endsWith(TAKEN) ? await isRecent(path) : isLocked(path);
          if (!isNeeded) await removeIfEmpty(path);
        }
        for (const path of known.linked.difference(known.sourcePaths())) known.linked.delete(path);
      }),
  };
}

/**
 * Marks the packs of a modified or deleted image file as absent. Resolves to true if the file uses space that the
 * cache's size limit does not account for.
 */
async function checkFile(parts: Parts, path: string): Promise<boolean> {
  const { known } = parts;
  for (const pack of known.inFile(path)) await dropIfChanged(parts, pack);
  const stats = await stat(path).catch(async (error: unknown) => {
    if (errorCode(error) === 'ENOENT') for (const pack of known.inFile(path)) await loseSource(parts, pack, path);
  });
  if (!stats) return false;
  if (stats.nlink > 1) {
    known.linked.add(path);
    // Only finished files are linked. A pack entry that still describes this file as being filled is therefore stale:
    // the previous process failed to update it.
    const outdated = known.inFile(path).filter(({ presence }) => isFilling(presence.source));
    for (const pack of outdated) await loseSource(parts, pack, path);
    return false;
  }
  known.linked.delete(path);
  return await usesUncountedSpace(parts, stats, known.inFile(path));
}

/**
 * Removes the packs in an image file, unless any of them is in use. Packs that are weakly pinned or needed by another
 * image are retained and returned.
 */
async function evictFile(parts: Parts, path: string): Promise<ReadonlySet<PackId>> {
  const { known, lifecycle, protections, database } = parts;
  const packs = known.inFile(path);
  if (packs.some(({ id, users }) => users > 0 || protections.isProtected(id))) return new Set();
  const ids = packs.map(({ id }) => id);
  const shared = await findSharedPacks(database, nameOfImageFile(path) as ManifestId, ids);
  const needed = new Set(ids.filter((id) => shared.has(id) || protections.isWeaklyPinned(id)));
  for (const pack of packs) if (!needed.has(pack.id)) await lifecycle.remove(pack);
  return needed;
}

/**
 * Whether an image file uses space that the cache's size limit does not account for. The limit covers only pack data on
 * the cache's own file system.
 */
async function usesUncountedSpace(
  { directory, clock }: Parts,
  stats: Stats,
  packs: readonly KnownPack[],
): Promise<boolean> {
  // If the stat fails, assume the same file system so that the file is retained.
  const isElsewhere = stats.dev !== (await stat(directory.images).catch(() => stats)).dev;
  if (!isFinished(packs[0]?.presence.source)) return isElsewhere && clock.wallMs() - stats.mtimeMs > RESUME_WITHIN_MS;
  const countedBytes = packs.reduce((sum, { presence }) => sum + (presence.source?.placedBytes ?? 0), 0);
  return isElsewhere || countedBytes < MIN_COUNTED_FRACTION * BLOCK_BYTES * stats.blocks;
}
