import { rm } from 'node:fs/promises';
import { resolve } from 'node:path';
import { isEmpty } from '@quarry/content';
import type { PackId } from '@quarry/content';
import { errorCode } from '@quarry/runtime';
import type { Logger, Clock } from '@quarry/runtime';
import type { Calls } from './calls.ts';
import { discardedPrefix, lastUsePrefix, packKey, packOfKey, packPrefix } from './database-keys.ts';
import type { Database, DatabaseWrite } from './database.ts';
import { isDescriptorLost } from './descriptor-files.ts';
import { decodePackEntry } from './pack-entry.ts';
import type { PackEntry } from './pack-entry.ts';
import type { PackCacheParts } from './cache-parts.ts';
import type { KnownPack } from './known-pack.ts';
import type { PackTable } from './pack-table.ts';
import { chunksInOwnFile, loseAll, recordedPresentChunks } from './present-chunks.ts';
import { fileBytes, descriptorFile, listPackFiles, packFile } from './cache-directory.ts';
import type { CacheDirectory } from './cache-directory.ts';

/** Below this number of packs, reopening the index does not free enough memory to be worthwhile. */
const MANY_PACKS = 256;

/**
 * Loads the pack entries left by the previous process, and reconciles them with the files on disk:
 *   discarded pack without an entry             →  delete its files
 *   corrupt entry, or missing descriptor       →  delete the entry
 *   entry without a pack file                  →  mark all chunks absent
 *   pack file that ends before its last chunk   →  verify its chunks again (`truncated`)
 *   files without an entry                      →  scan them for valid chunks (`unknown`)
 */
export async function recoverPacks(deps: {
  readonly directory: CacheDirectory;
  readonly database: Database;
  readonly known: PackTable;
  readonly logger: Logger;
}): Promise<{ readonly truncated: readonly KnownPack[]; readonly unknown: readonly PackId[] }> {
  const { directory, database, known, logger } = deps;
  const { packs } = directory;
  await removeDiscarded(packs, database, logger);
  const names = await listPackFiles(packs);
  const forgotten: DatabaseWrite[] = [];
  const truncated: KnownPack[] = [];

  const restore = (id: PackId, entry: PackEntry): void => {
    // Ignore the source file of an empty pack, because that field can be stale: the entry is not rewritten when an
    // empty pack is detached from an image file, and the file may have been finished since.
    const recorded = entry.presentBytes > 0 ? entry.source : undefined;
    const source = recorded && { ...recorded, path: resolve(directory.path, recorded.path) };
    const pack = known.reserve(id, entry, recordedPresentChunks({ ...entry, source }));
    pack.isMetadataSynced = entry.dataEnd > 0;
    pack.hasFile = names.packs.has(id);
    known.publish(pack);
  };
  const checkFile = async (pack: KnownPack): Promise<void> => {
    const { presence } = pack;
    // Only pack files are checked here. Image files are checked by the sweeper, or when they are read.
    if (isEmpty(presence.source ? chunksInOwnFile(presence) : presence.present)) return;
    const bytes = await fileBytes(packFile(packs, pack.id));
    if (bytes === undefined) {
      logger.warn('a cache data file (pack) is missing; its data will be downloaded again when needed', {
        pack: pack.id,
      });
      loseAll(presence);
    } else if (bytes < presence.dataEnd) truncated.push(pack);
  };
  for await (const { key, value } of database.scan(packPrefix)) {
    const id = packOfKey(key);
    const entry = readEntry(value);
    if (entry && names.descriptors.has(id)) restore(id, entry);
    else {
      logger.warn('the metadata of a cache data file (pack) is lost; its data will be downloaded again when needed', {
        pack: id,
        why: entry ? 'missing descriptor' : 'corrupt entry',
      });
      forgotten.push({ key: packKey(id), value: undefined });
    }
  }
  await Promise.all(Array.from(known.cached(), checkFile));
  for await (const { key, value } of database.scan(lastUsePrefix)) {
    const pack = known.find(packOfKey(key));
    if (pack) known.restoreUse(pack, Buffer.from(value).readDoubleBE());
    else forgotten.push({ key, value: undefined });
  }
  // Free the records that LevelDB still holds in memory after the scan, which take 10 MiB per 1,000 GiB of packs.
  if (known.size >= MANY_PACKS) await database.reopen();
  if (forgotten.length > 0) await database.write(forgotten, { isDurable: true });
  if (names.others.length > 0)
    logger.warn('ignoring files in the cache that do not belong to any pack', {
      files: names.others.length,
      examples: names.others.slice(0, 10),
    });
  const unknown = [...names.packs, ...names.descriptors].filter((id) => !known.find(id));
  return { truncated, unknown: [...new Set(unknown)] };
}

/**
 * Completes pack removals that were interrupted. A discarded pack that has an entry was added again later, so its files
 * are retained.
 */
async function removeDiscarded(packs: string, database: Database, logger: Logger): Promise<void> {
  const done: DatabaseWrite[] = [];
  for await (const { key } of database.scan(discardedPrefix)) {
    const id = packOfKey(key);
    try {
      if (!(await database.find(packKey(id)))) {
        await rm(packFile(packs, id), { force: true });
        await rm(descriptorFile(packs, id), { force: true });
      }
      done.push({ key, value: undefined });
    } catch (error) {
      logger.warn('could not delete all files of a pack', { pack: id, error: errorCode(error) });
    }
  }
  if (done.length > 0) await database.write(done, { isDurable: true });
}

function readEntry(value: Uint8Array): PackEntry | undefined {
  try {
    return decodePackEntry(value);
  } catch {
    return undefined; // the caller discards the corrupt entry
  }
}

/** Interval between sweeps of the image files. */
const SWEEP_EVERY_MS = 10_000;

/** The cache's background tasks, which remove unused packs and image files and recover packs that have no entry. */
export interface Maintenance {
  /** Resolves when the files of all packs without an entry have been checked. */
  readonly recovered: Promise<void>;
  /** Stops scheduling new work. */
  stop(): void;
}

export function startMaintenance(
  parts: PackCacheParts,
  calls: Calls,
  { clock, logger }: { readonly clock: Clock; readonly logger: Logger },
): Maintenance {
  // Remove a hidden pack once it is unused. If the cache is closing, the next startup removes it instead.
  parts.onUnused.add((id) => {
    if (calls.isClosing) return;
    void calls.run(undefined, async () => {
      await parts.lifecycle.removeHidden(id);
      await parts.sweeper.sweep();
    });
  });
  let stop = (): void => {};
  const sweepLater = (): void => {
    if (calls.isClosing) return;
    stop = clock.after(SWEEP_EVERY_MS, () => {
      calls
        .run(undefined, () => parts.sweeper.sweep())
        .catch((error: unknown) => logger.warn('could not remove unused image files', { error: errorCode(error) }))
        .finally(sweepLater);
    });
  };
  sweepLater();
  // Recover in the background, so that a node with a corrupt index can serve Nova immediately with data from peers and
  // Glance.
  const recovered =
    parts.unknown.length === 0
      ? Promise.resolve()
      : calls
          .run(undefined, () => recoverFiles(parts, parts.unknown, { check: () => calls.check(), logger }))
          .catch(() => {}); // the cache was closed; recovery resumes at the next startup
  return { recovered, stop: () => stop() };
}

/**
 * Recovers packs that have files but no entry, for example after index corruption. Verifies every chunk, and deletes
 * files that contain no valid chunks. Processes one pack at a time to leave disk bandwidth for other work. Calls
 * `check` between pieces, and stops if it throws.
 */
async function recoverFiles(
  parts: PackCacheParts,
  packs: Iterable<PackId>,
  { check, logger }: { readonly check: () => void; readonly logger: Logger },
): Promise<void> {
  const sums = { packs: 0, bytes: 0, removed: 0 };
  for (const id of packs) {
    check();
    try {
      const bytes = await recoverPack(parts, id, check);
      if (bytes === undefined) continue;
      if (bytes > 0) sums.packs += 1;
      else sums.removed += 1;
      sums.bytes += bytes;
    } catch (error) {
      check();
      logger.warn('could not recover a pack that has no index entry; will retry at the next startup', {
        pack: id,
        error: errorCode(error),
      });
    }
  }
  logger.info('finished checking packs that had no index entry', sums);
}

/** Returns the number of valid bytes recovered, or undefined if the pack was added again in the meantime. */
async function recoverPack(parts: PackCacheParts, id: PackId, check: () => void): Promise<number | undefined> {
  const { known, lifecycle, writer, directory, onPresent } = parts;
  const descriptor = await parts.descriptors.load(id).catch((error: unknown) => {
    if (!isDescriptorLost(error)) throw error;
  });
  if (!descriptor) {
    await lifecycle.whileUnknown(id, async () => {
      await rm(packFile(directory.packs, id), { force: true });
      await rm(descriptorFile(directory.packs, id), { force: true });
    });
    return 0;
  }
  if (known.findAny(id)) return undefined;
  const pack = await lifecycle.enter(descriptor);
  try {
    if (pack.hasFile || !isEmpty(pack.presence.present)) return undefined;
    pack.hasFile = true; // stops a staged pack from replacing the file during the scan
    for (let piece = 0; piece < descriptor.pieceCount; piece += 1) {
      check();
      const mask = await writer.recover(pack, descriptor, piece);
      if (mask !== 0 && !pack.isHidden) onPresent.emit(id, piece, mask);
    }
  } finally {
    lifecycle.leave(pack);
  }
  if (pack.presence.presentBytes === 0) await lifecycle.remove(pack);
  return pack.presence.presentBytes;
}
