import { readdir, rename, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { errorCode } from '@quarry/runtime';
import type { Logger } from '@quarry/runtime';
import { Level } from 'level';
import { packPrefix, usesPrefix } from './database-keys.ts';
import { closedError, ioError, isDiskFull } from './errors.ts';

export interface DatabaseWrite {
  readonly key: Uint8Array;
  /** Undefined deletes the entry. */
  readonly value: Uint8Array | undefined;
}

export interface DatabaseEntry {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
}

/** The index: LevelDB with binary keys and values. */
export interface Database {
  find(key: Uint8Array): Promise<Uint8Array | undefined>;
  findMany(keys: readonly Uint8Array[]): Promise<readonly (Uint8Array | undefined)[]>;
  /** Writes all entries or none. With `isDurable` they survive a power cut, otherwise only the end of this process. */
  write(writes: readonly DatabaseWrite[], options: { readonly isDurable: boolean }): Promise<void>;
  /** Returns entries whose key begins with `prefix`, sorted by key. May or may not include later changes. */
  scan(prefix: Uint8Array): AsyncIterable<DatabaseEntry>;
  /** Deletes all entries. Only a later `reopen` makes that durable: it writes the log into a synced table. */
  clear(): Promise<void>;
  /**
   * Opens the database again to free memory: LevelDB keeps each file that it has read in memory. Other calls wait
   * meanwhile.
   */
  reopen(): Promise<void>;
  /** Set if the index was damaged since this process started. */
  readonly damage: IndexDamage | undefined;
  close(): Promise<void>;
}

/**
 * `repaired`: all readable entries remain. `replaced`: there is a new index, and the old one was moved. `lost`: the
 * index was missing or empty.
 */
export type IndexDamage = 'repaired' | 'replaced' | 'lost';

type Index = Level<Uint8Array, Uint8Array>;

interface Range {
  readonly gte?: Uint8Array;
  readonly gt?: Uint8Array;
  readonly lt: Uint8Array;
}

/** Repairs the database. In Node.js `Level` is ClassicLevel, whose types do not contain this function. */
const { repair } = Level as unknown as { readonly repair: (location: string) => Promise<void> };

const SCAN_ENTRIES = 512;
/** One repair and one replacement. */
const MAX_MENDS = 2;

/**
 * Opens the index, or creates an empty one. A damaged index, for example after a power cut, is repaired, or replaced if
 * that fails. A repair can restore old pack records, which name chunks that do not exist any more. So it deletes all
 * pack records, and the cache recovers the packs from their files. The catalog counts the uses of packs again.
 * @throws the error of `level`
 */
export async function openDatabase(
  location: string,
  options: { readonly cacheBytes: number; readonly writeBufferBytes: number; readonly logger: Logger },
): Promise<Database> {
  const level = new Level<Uint8Array, Uint8Array>(location, {
    keyEncoding: 'view',
    valueEncoding: 'view',
    cacheSize: options.cacheBytes,
    writeBufferSize: options.writeBufferBytes,
    compression: false, // most data are digests
    // If the file CURRENT is missing, LevelDB would treat a damaged index as a new one and delete its data.
    createIfMissing: !(await hasData(location)),
  });
  let damage: IndexDamage | undefined;
  let isSick = false;
  let isDamaged = false;
  let isClosed = false;
  let active = 0;
  let onIdle: (() => void) | undefined;
  let healing: Promise<void> | undefined;

  const open = async (): Promise<void> => {
    if (!isDamaged) {
      try {
        return await level.open();
      } catch (error) {
        if (!openFailure(error).isDamaged) throw error;
      }
    }
    // Each process repairs the index only once. If it is damaged again, it is replaced.
    const isRepaired = damage !== 'repaired' && (await openRepaired(level, location, options.logger));
    if (!isRepaired) await openReplacement(level, location, options.logger);
    damage = isRepaired ? 'repaired' : 'replaced';
    isDamaged = false;
  };
  await open();

  // After a failed write, LevelDB's log may end with half a record, and later records are lost at the next start. After
  // a failed sync, it rejects all writes. Opening the database again starts a new log, which solves both.
  const heal = async (): Promise<void> => {
    while (active > 0) await new Promise<void>((resolve) => (onIdle = resolve));
    try {
      await level.close();
      await open();
      if (isSick) options.logger.info('opened the index again after a failure', { location });
      isSick = false;
    } catch (error) {
      isSick = true;
      throw ioError(error, `reopening the index ${location}`, { location });
    }
  };
  const reopen = (): Promise<void> => (healing ??= heal().finally(() => (healing = undefined)));
  const use = async <T>(doing: string, work: () => Promise<T>): Promise<T> => {
    for (let attempt = 1; ; attempt += 1) {
      if (isClosed) throw closedError(location);
      while (isSick || healing) await reopen();
      active += 1;
      try {
        return await work();
      } catch (error) {
        if (attempt > MAX_MENDS || !openFailure(error).isDamaged)
          throw ioError(error, `${doing} the index ${location}`, { location });
        isDamaged = true;
        isSick = true; // repaired before the next attempt
      } finally {
        active -= 1;
        if (active === 0) onIdle?.();
      }
    }
  };

  return {
    find: (key) => use('reading', async () => await level.get(key)),
    findMany: (keys) => use('reading', () => level.getMany([...keys])),
    async write(writes, { isDurable }) {
      await use('writing', async () => {
        try {
          // An array of operations would be slower, because `level` creates an object for each, and an image has tens
          // of thousands of chunks.
          const batch = level.batch();
          for (const { key, value } of writes) {
            if (value === undefined) batch.del(key);
            else batch.put(key, value);
          }
          await batch.write({ sync: isDurable });
        } catch (error) {
          isSick = true;
          throw error;
        }
      });
    },
    async *scan(prefix) {
      const end = afterPrefix(prefix);
      let from: Omit<Range, 'lt'> = { gte: prefix };
      // Reads in batches, so that a slow reader does not keep an iterator open.
      for (;;) {
        const entries = await use('reading', () => level.iterator({ ...from, lt: end, limit: SCAN_ENTRIES }).all());
        for (const [key, value] of entries) yield { key, value };
        const last = entries.at(-1);
        if (!last || entries.length < SCAN_ENTRIES) return;
        from = { gt: last[0] };
      }
    },
    clear: () => use('clearing', () => level.clear()),
    async reopen() {
      if (isClosed) throw closedError(location);
      await reopen();
    },
    get damage() {
      return damage;
    },
    async close() {
      isClosed = true;
      await healing?.catch(() => {}); // the caller that caused it has this error
      await level.close();
    },
  };
}

/** Returns false if the index cannot be repaired. Rejects if the disk is full, so that the caller frees space first. */
async function openRepaired(level: Index, location: string, logger: Logger): Promise<boolean> {
  try {
    await repair(location);
    await rm(join(location, 'lost'), { recursive: true, force: true }); // LevelDB has copied their readable entries
    await level.open();
    for (const prefix of [packPrefix, usesPrefix]) await level.clear({ gte: prefix, lt: afterPrefix(prefix) });
    logger.warn('repaired the damaged index of the cache', { location });
    return true;
  } catch (error) {
    if (isDiskFull(error)) throw error;
    logger.warn('cannot repair the index of the cache', { location, error });
    await level.close();
    return false;
  }
}

/** Moves the damaged index away, and creates an empty one. */
async function openReplacement(level: Index, location: string, logger: Logger): Promise<void> {
  const aside = `${location}.damaged`;
  await rm(aside, { recursive: true, force: true });
  await rename(location, aside);
  await level.open({ createIfMissing: true });
  logger.warn('replaced the damaged index of the cache with an empty one', { location, aside });
}

/** Returns the error of LevelDB inside the general one of abstract-level. */
export function openFailure(error: unknown): { readonly isLocked: boolean; readonly isDamaged: boolean } {
  let isLocked = false;
  let isDamaged = false;
  for (let each = error; each instanceof Error; each = each.cause) {
    const code = errorCode(each);
    // LevelDB uses this code for each failure of the lock, also on a file system without locks.
    isLocked ||=
      code === 'LEVEL_LOCKED' && /: (resource temporarily|already held|permission denied)/i.test(each.message);
    // LevelDB reports a missing or truncated file as an I/O error.
    isDamaged ||= code === 'LEVEL_CORRUPTION' || /create_if_missing is false/.test(each.message);
    isDamaged ||= code === 'LEVEL_IO_ERROR' && /no such file|invalid argument/i.test(each.message);
  }
  return { isLocked, isDamaged };
}

async function hasData(location: string): Promise<boolean> {
  const names = await readdir(location).catch(() => []); // if it cannot be read, opening it fails with a better message
  return names.some((name) => /^MANIFEST-|\.(ldb|log)$/.test(name));
}

/** The first key after all keys with this prefix. The first byte of a prefix is below 0xff. */
export function afterPrefix(prefix: Uint8Array): Uint8Array {
  let length = prefix.length;
  while (prefix[length - 1] === 0xff) length -= 1;
  const end = new Uint8Array(prefix.subarray(0, length));
  end[length - 1] = (end[length - 1] ?? 0) + 1;
  return end;
}
