import { readdir, rename, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { errorCode } from '@quarry/runtime';
import type { Logger } from '@quarry/runtime';
import { packPrefix, usesPrefix } from './database-keys.ts';
import { closedError, ioError, isDiskFull } from './errors.ts';
import { createThreadedLevel, isNotOpen } from './level-thread.ts';
import type { DatabaseWrite, ThreadedLevel } from './level-thread.ts';
import type { KeyRange, LevelOptions } from './level-worker.ts';

export type { DatabaseWrite };

export interface DatabaseEntry {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
}

/** The cache's index, a LevelDB database with binary keys and values. */
export interface Database {
  find(key: Uint8Array): Promise<Uint8Array | undefined>;
  findMany(keys: readonly Uint8Array[]): Promise<readonly (Uint8Array | undefined)[]>;
  /**
   * Writes the entries atomically. They always survive a process exit, but survive a power failure only with
   * `isDurable`.
   */
  write(writes: readonly DatabaseWrite[], options: { readonly isDurable: boolean }): Promise<void>;
  /** Returns the entries whose key starts with `prefix`, in key order. Concurrent changes may or may not be visible. */
  scan(prefix: Uint8Array): AsyncIterable<DatabaseEntry>;
  /**
   * Closes and reopens the database to free memory, because LevelDB keeps every file that it has read in memory. Other
   * calls block until the database is open again.
   */
  reopen(): Promise<void>;
  /** Set if the index has been found corrupt since this process started. */
  readonly damage: IndexDamage | undefined;
  close(): Promise<void>;
}

/**
 * What happened to a corrupt index:
 * - `repaired`: all readable entries were retained.
 * - `replaced`: the old index was moved aside and a new one was created.
 * - `lost`: the index was missing or empty.
 */
export type IndexDamage = 'repaired' | 'replaced' | 'lost';

interface Index {
  readonly level: ThreadedLevel;
  readonly location: string;
  readonly levelOptions: LevelOptions;
  readonly logger: Logger;
}

/**
 * The batch sizes of a scan. An iterator reserves 64 bytes of native memory for each requested entry, which V8 does not
 * count and which is freed only by a full garbage collection. Most scans find one or two entries, so they start small.
 */
const SCAN_ENTRIES = { first: 8, later: 512 } as const;
/** Allows one repair of the index, followed by one replacement. */
const MAX_RECOVERY_ATTEMPTS = 2;

/**
 * Opens the index, or creates an empty one. A corrupt index, for example after a power failure, is repaired, or
 * replaced if the repair fails. A repair can resurrect old pack entries that list chunks that no longer exist, so all
 * pack entries are deleted afterwards. The cache then recovers the packs from their files, and the catalog rebuilds the
 * pack use counts.
 * @throws errors from `level`
 */
export async function openDatabase(
  location: string,
  options: { readonly cacheBytes: number; readonly writeBufferBytes: number; readonly logger: Logger },
): Promise<Database> {
  const level = createThreadedLevel(location);
  const sizes = { cacheSize: options.cacheBytes, writeBufferSize: options.writeBufferBytes };
  // If the CURRENT file is missing, LevelDB would otherwise treat a corrupt index as new and delete its data.
  const levelOptions = { ...sizes, createIfMissing: !(await hasData(location)) };
  const index = { level, location, levelOptions, logger: options.logger };
  let damage: IndexDamage | undefined;
  let needsReopen = false;
  let isDamaged = false;
  let isClosed = false;
  let active = 0;
  let onIdle: (() => void) | undefined;
  let reopening: Promise<void> | undefined;

  const open = async (): Promise<void> => {
    if (!isDamaged) {
      try {
        return await level.open(levelOptions);
      } catch (error) {
        if (!openFailure(error).isDamaged) throw error;
      }
    }
    // A process repairs the index only once. If the index becomes corrupt again, it is replaced.
    const isRepaired = damage !== 'repaired' && (await openRepaired(index));
    if (!isRepaired) await openReplacement(index);
    damage = isRepaired ? 'repaired' : 'replaced';
    isDamaged = false;
  };
  await open();

  // After a failed write, LevelDB's log may end in a partial record, which causes later records to be lost at the next
  // startup. After a failed sync, LevelDB rejects all writes. Reopening the database starts a new log and fixes both.
  const closeAndOpen = async (): Promise<void> => {
    while (active > 0) await new Promise<void>((resolve) => (onIdle = resolve));
    try {
      await level.close();
      await open();
      if (needsReopen) options.logger.info('reopened the cache index after a failure', { location });
      needsReopen = false;
    } catch (error) {
      needsReopen = true;
      throw ioError(error, `reopening the index ${location}`, { location });
    }
  };
  const reopen = (): Promise<void> => (reopening ??= closeAndOpen().finally(() => (reopening = undefined)));
  const use = async <T>(doing: string, work: () => Promise<T>): Promise<T> => {
    for (let attempt = 1; ; attempt += 1) {
      if (isClosed) throw closedError(location);
      while (needsReopen || reopening) await reopen();
      active += 1;
      try {
        return await work();
      } catch (error) {
        needsReopen ||= isNotOpen(error);
        if (attempt > MAX_RECOVERY_ATTEMPTS || !openFailure(error).isDamaged)
          throw ioError(error, `${doing} the index ${location}`, { location });
        isDamaged = true;
        needsReopen = true; // reopening repairs it before the retry
      } finally {
        active -= 1;
        if (active === 0) onIdle?.();
      }
    }
  };

  return {
    find: (key) => use('reading', async () => (await level.getMany([key]))[0]),
    findMany: (keys) => use('reading', () => level.getMany(keys)),
    async write(writes, { isDurable }) {
      await use('writing', async () => {
        try {
          await level.write(writes, { isDurable });
        } catch (error) {
          needsReopen = true;
          throw error;
        }
      });
    },
    async *scan(prefix) {
      const end = afterPrefix(prefix);
      let from: Omit<KeyRange, 'lt'> = { gte: prefix };
      // Read in batches so that a slow consumer does not hold an iterator open.
      for (let limit: number = SCAN_ENTRIES.first; ; limit = SCAN_ENTRIES.later) {
        const entries = await use('reading', () => level.read({ ...from, lt: end, limit }));
        for (const [key, value] of entries) yield { key, value };
        const last = entries.at(-1);
        if (!last || entries.length < limit) return;
        from = { gt: last[0] };
      }
    },
    async reopen() {
      if (isClosed) throw closedError(location);
      await reopen();
    },
    get damage() {
      return damage;
    },
    async close() {
      isClosed = true;
      await reopening?.catch(() => {}); // already reported to the caller that triggered the reopen
      await level.close();
    },
  };
}

/**
 * Repairs and opens the index. Returns false if it cannot be repaired. Rejects if the disk is full, so that the caller
 * can free space first.
 */
async function openRepaired({ level, location, levelOptions, logger }: Index): Promise<boolean> {
  try {
    await level.repair();
    await rm(join(location, 'lost'), { recursive: true, force: true }); // files that the repair has already salvaged
    await level.open(levelOptions);
    for (const prefix of [packPrefix, usesPrefix]) await level.clear({ gte: prefix, lt: afterPrefix(prefix) });
    logger.warn('repaired the corrupt cache index', { location });
    return true;
  } catch (error) {
    if (isDiskFull(error)) throw error;
    logger.warn('cannot repair the cache index', { location, error });
    await level.close();
    return false;
  }
}

/** Moves the corrupt index aside and creates an empty one. */
async function openReplacement({ level, location, levelOptions, logger }: Index): Promise<void> {
  const aside = `${location}.damaged`;
  await rm(aside, { recursive: true, force: true });
  await rename(location, aside);
  await level.open({ ...levelOptions, createIfMissing: true });
  logger.warn('replaced the corrupt cache index with an empty one', { location, aside });
}

/** Classifies a failure by the LevelDB error that abstract-level wraps in its generic error. */
export function openFailure(error: unknown): { readonly isLocked: boolean; readonly isDamaged: boolean } {
  let isLocked = false;
  let isDamaged = false;
  for (let each = error; each instanceof Error; each = each.cause) {
    const code = errorCode(each);
    // LevelDB uses this code for any locking failure, including on a file system without lock support, so the message
    // has to be checked too.
    isLocked ||=
      code === 'LEVEL_LOCKED' && /: (resource temporarily|already held|permission denied)/i.test(each.message);
    // LevelDB reports a missing or truncated file as an I/O error.
    isDamaged ||= code === 'LEVEL_CORRUPTION' || /create_if_missing is false/.test(each.message);
    isDamaged ||= code === 'LEVEL_IO_ERROR' && /no such file|invalid argument/i.test(each.message);
  }
  return { isLocked, isDamaged };
}

async function hasData(location: string): Promise<boolean> {
  const names = await readdir(location).catch(() => []); // opening the index reports a clearer error
  return names.some((name) => /^MANIFEST-|\.(ldb|log)$/.test(name));
}

/** Returns the first key that sorts after all keys with this prefix. The prefix's first byte must be below 0xff. */
export function afterPrefix(prefix: Uint8Array): Uint8Array {
  let length = prefix.length;
  while (prefix[length - 1] === 0xff) length -= 1;
  const end = new Uint8Array(prefix.subarray(0, length));
  end[length - 1] = (end[length - 1] ?? 0) + 1;
  return end;
}
