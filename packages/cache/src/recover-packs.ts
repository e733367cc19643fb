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
import { decodePackRecord } from './pack-record.ts';
import type { PackRecord } from './pack-record.ts';
import type { PackCacheParts } from './cache-parts.ts';
import type { KnownPack } from './known-pack.ts';
import type { PackTable } from './pack-table.ts';
import { chunksInOwnFile, loseAll, recordedPresentChunks } from './present-chunks.ts';
import { fileBytes, descriptorFile, listPackFiles, packFile } from './cache-directory.ts';
import type { CacheDirectory } from './cache-directory.ts';

/** With fewer packs, reopening the index does not save enough memory. */
const MANY_PACKS = 256;

/**
 * Loads the pack records of the last process, and corrects them if files contradict:
 *   discarded pack without a record                     →  remove its files
 *   record with a wrong digest or without a descriptor  →  forget the pack
 *   record without a pack file                          →  mark all chunks as absent
 *   pack file that ends before its last chunk           →  hash its chunks again (`cut`)
 *   files without a record                              →  look for chunks in them (`unknown`)
 */
export async function recoverPacks(deps: {
  readonly directory: CacheDirectory;
  readonly database: Database;
  readonly known: PackTable;
  readonly logger: Logger;
}): Promise<{ readonly cut: readonly KnownPack[]; readonly unknown: readonly PackId[] }> {
  const { directory, database, known, logger } = deps;
  const { packs } = directory;
  await removeDiscarded(packs, database, logger);
  const names = await listPackFiles(packs);
  const forgotten: DatabaseWrite[] = [];
  const cut: KnownPack[] = [];

  const restore = (id: PackId, record: PackRecord): void => {
    // The record of an empty pack is not replaced when the pack leaves a file, which may be finished by now.
    const recorded = record.presentBytes > 0 ? record.source : undefined;
    const source = recorded && { ...recorded, path: resolve(directory.path, recorded.path) };
    const pack = known.reserve(id, record, recordedPresentChunks({ ...record, source }));
    pack.isAnchored = record.dataEnd > 0;
    pack.hasFile = names.packs.has(id);
    known.publish(pack);
  };
  const checkFile = async (pack: KnownPack): Promise<void> => {
    const { presence } = pack;
    // The other files are checked by the sweep, or when they are read.
    if (isEmpty(presence.source ? chunksInOwnFile(presence) : presence.present)) return;
    const bytes = await fileBytes(packFile(packs, pack.id));
    if (bytes === undefined) {
      logger.warn('a data file (pack) of the cache is missing. Quarry gets its data again when it is needed', {
        pack: pack.id,
      });
      loseAll(presence);
    } else if (bytes < presence.dataEnd) cut.push(pack);
  };
  for await (const { key, value } of database.scan(packPrefix)) {
    const id = packOfKey(key);
    const record = readRecord(value);
    if (record && names.descriptors.has(id)) restore(id, record);
    else {
      logger.warn('the description of a data file (pack) is lost. Quarry gets its data again when it is needed', {
        pack: id,
        why: record ? 'no descriptor' : 'damaged record',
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
  // LevelDB keeps the records in memory, which are no longer needed: 10 MiB for 1,000 GiB of packs.
  if (known.size >= MANY_PACKS) await database.reopen();
  if (forgotten.length > 0) await database.write(forgotten, { isDurable: true });
  if (names.others.length > 0)
    logger.warn('the cache has files that belong to no pack. Quarry does not use them', {
      files: names.others.length,
      examples: names.others.slice(0, 10),
    });
  const unknown = [...names.packs, ...names.descriptors].filter((id) => !known.find(id));
  return { cut, unknown: [...new Set(unknown)] };
}

/** Finishes interrupted removals. If a pack has a record, it was added again later. */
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

function readRecord(value: Uint8Array): PackRecord | undefined {
  try {
    return decodePackRecord(value);
  } catch {
    return undefined; // so the record is not used
  }
}

/** Interval for checking the image files. */
const SWEEP_EVERY_MS = 10_000;

/** The background work of a cache: removes unused packs and image files, and adds packs without a record. */
export interface Upkeep {
  /** Resolves when the files of all packs without a record have been checked. */
  readonly recovered: Promise<void>;
  /** Begins no more work. */
  stop(): void;
}

export function startUpkeep(
  parts: PackCacheParts,
  calls: Calls,
  { clock, logger }: { readonly clock: Clock; readonly logger: Logger },
): Upkeep {
  // If the cache is closing, this happens at the next start.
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
  // Runs in the background, so that a node with a damaged index can serve Nova immediately with data from peers and
  // Glance.
  const recovered =
    parts.unknown.length === 0
      ? Promise.resolve()
      : calls
          .run(undefined, () => recoverFiles(parts, parts.unknown, { check: () => calls.check(), logger }))
          .catch(() => {}); // the cache was closed, and continues at the next start
  return { recovered, stop: () => stop() };
}

/**
 * Adds packs whose files have no record, for example after damage of the index. Checks each chunk, and removes files
 * without valid chunks. Works on one pack at a time, so that others can use the disk. Calls `check` between pieces,
 * which throws to stop.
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
      logger.warn('could not check a pack without a record. The next start tries again', {
        pack: id,
        error: errorCode(error),
      });
    }
  }
  logger.info('checked the packs without a record', sums);
}

/** Returns the number of valid bytes, or undefined if the pack was added meanwhile. */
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
    pack.hasFile = true; // otherwise a staged pack could replace the file during the check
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
