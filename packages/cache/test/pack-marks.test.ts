import { mkdtemp, open, rm, type FileHandle } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { addChunk, chunksOf, createChunkSet } from '@quarry/content';
import type { ChunkSet } from '@quarry/content';
import { samplePack } from '@quarry/content/conformance';
import { silentLogger, systemClock } from '@quarry/runtime';
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { packKey } from '../src/database-keys.ts';
import { openDatabase } from '../src/database.ts';
import type { Database } from '../src/database.ts';
import { cacheSettings } from '../src/cache-settings.ts';
import { keepStaged } from '../src/keep-staged.ts';
import { decodePackEntry } from '../src/pack-entry.ts';
import { openPackCacheParts } from '../src/open-cache-parts.ts';
import type { PackCacheParts } from '../src/cache-parts.ts';
import { loseAll } from '../src/present-chunks.ts';
import { packFile, openCacheDirectory } from '../src/cache-directory.ts';

const pack = samplePack({ seed: 1 });
const { id } = pack.descriptor;

let path: string;
let database: Database;
let parts: PackCacheParts;
let events: string[];
let syncFailure: Error | undefined;
let writeFailure: Error | undefined;

/**
 * Uses the real components, but wraps the file sync and the entry write so that tests can log them and make them fail.
 * Crash safety depends on the order of these two calls.
 */
beforeEach(async () => {
  path = await mkdtemp(join(tmpdir(), 'quarry-marks-'));
  const directory = await openCacheDirectory(path);
  const real = await openDatabase(directory.index, {
    cacheBytes: 2 ** 20,
    writeBufferBytes: 2 ** 20,
    logger: silentLogger,
  });
  database = {
    ...real,
    async write(writes, options) {
      const entry = writes.find(({ key, value }) => value && Buffer.compare(key, packKey(id)) === 0)?.value;
      const chunks = entry && marksIn(entry);
      if (chunks) events.push(`${options.isDurable ? 'durably ' : ''}marked ${chunks.join(' ') || 'nothing'}`);
      if (writeFailure && options.isDurable) throw writeFailure;
      await real.write(writes, options);
    },
  };
  events = [];
  syncFailure = undefined;
  writeFailure = undefined;
  const settings = cacheSettings({ directory: path, syncDelayMs: 1e6, syncBytes: 1e9 });
  parts = await openPackCacheParts({ clock: systemClock, logger: silentLogger, database, directory }, settings);
  const sync = parts.files.sync.bind(parts.files);
  Object.assign(parts.files, {
    sync: async (file: string) => {
      if (syncFailure) throw syncFailure;
      await sync(file);
      events.push('synced');
    },
  });
});
afterEach(async () => {
  parts.recency.close();
  await parts.files.close();
  await database.close();
  await rm(path, { recursive: true, force: true });
});

function marksIn(entry: Uint8Array): number[] {
  const { chunkCount, bits } = decodePackEntry(entry);
  return [...chunksOf({ chunkCount, bits })];
}

async function write(piece: number, mask?: number): Promise<void> {
  const known = await parts.lifecycle.enter(pack.descriptor);
  try {
    await parts.writer.write(known, pack.piece(piece, mask));
  } finally {
    parts.lifecycle.leave(known);
  }
}

async function recorded(): Promise<number[]> {
  return marksIn((await database.find(packKey(id))) ?? Buffer.of());
}

function present(): number[] {
  return [...chunksOf(parts.known.get(id).presence.present)];
}

test('adds chunks to the pack entry only after their data has been synced', async () => {
  await write(0);
  expect(await recorded()).toEqual([]);
  await parts.batcher.sync();
  await write(1, 0b0101);
  await parts.batcher.sync();
  expect(events).toEqual([
    'marked nothing',
    'synced',
    'durably marked 0 1 2 3',
    'synced',
    'durably marked 0 1 2 3 4 6',
  ]);
});

test('defers chunks written during a sync to the next flush', async () => {
  await write(0);
  const sync = parts.files.sync.bind(parts.files);
  Object.assign(parts.files, {
    sync: async (file: string) => {
      Object.assign(parts.files, { sync });
      await sync(file);
      await write(1);
    },
  });
  await parts.batcher.sync();
  expect(await recorded()).toEqual([0, 1, 2, 3]);
  expect(present()).toEqual([0, 1, 2, 3, 4, 5, 6, 7]);
  await parts.batcher.sync();
  expect(await recorded()).toEqual([0, 1, 2, 3, 4, 5, 6, 7]);
});

test('syncs a file again if its last sync began before a write had ended', async () => {
  await write(0);
  await parts.batcher.sync();
  const markWritten = parts.files.markWritten.bind(parts.files);
  let earlySync: Promise<void> | undefined;
  Object.assign(parts.files, {
    markWritten(file: string) {
      markWritten(file);
      earlySync ??= parts.files.sync(file);
    },
  });
  await write(1);
  await earlySync;
  await using sample = await open(import.meta.filename);
  using datasync = vi.spyOn(Object.getPrototypeOf(sample) as FileHandle, 'datasync');
  await parts.batcher.sync();
  expect(await recorded()).toEqual([0, 1, 2, 3, 4, 5, 6, 7]);
  expect(datasync).toHaveBeenCalledOnce();
});

test('a failed file sync loses the chunks written since the last flush, and sync reports the error', async () => {
  await write(0);
  await parts.batcher.sync();
  await write(1);
  const notified: string[] = [];
  parts.onAbsent.add((absent) => notified.push(absent));
  syncFailure = Object.assign(new Error('EIO: i/o error, fdatasync'), { code: 'EIO' });
  await expect(parts.batcher.sync()).rejects.toMatchObject({ code: 'CACHE_IO', cause: syncFailure });
  expect(present()).toEqual([0, 1, 2, 3]);
  expect(await recorded()).toEqual([0, 1, 2, 3]);
  expect(notified).toEqual([id]);
  syncFailure = undefined;
  await write(1);
  await parts.batcher.sync();
  expect(await recorded()).toEqual([0, 1, 2, 3, 4, 5, 6, 7]);
});

test('a failed entry write loses no chunks and is retried by the next flush', async () => {
  await write(0);
  writeFailure = new Error('No space left on device');
  await expect(parts.batcher.sync()).rejects.toThrow(writeFailure);
  expect(present()).toEqual([0, 1, 2, 3]);
  writeFailure = undefined;
  await parts.batcher.sync();
  expect(await recorded()).toEqual([0, 1, 2, 3]);
});

test('overwrites a dropped chunk only after the pack entry no longer lists it', async () => {
  await write(0);
  await parts.batcher.sync();
  const dropped = createChunkSet(11);
  dropped.bits[0] = 0b0010;
  writeFailure = new Error('No space left on device');
  await expect(parts.marks.drop(parts.known.get(id), pack.descriptor, dropped)).rejects.toThrow(writeFailure);
  expect(present()).toEqual([0, 2, 3]);
  await expect(write(0)).rejects.toThrow(writeFailure);
  expect(present()).toEqual([0, 2, 3]);
  writeFailure = undefined;
  events.length = 0;
  await write(0);
  expect(events).toEqual(['durably marked 0 2 3']);
  expect(present()).toEqual([0, 1, 2, 3]);
  await parts.batcher.sync();
  expect(await recorded()).toEqual([0, 1, 2, 3]);
});

test("if an evicted pack's entry could not be deleted, clears it durably before the pack is written again", async () => {
  await write(0);
  await parts.batcher.sync();
  writeFailure = new Error('No space left on device');
  expect(await parts.lifecycle.remove(parts.known.get(id))).toBe(true);
  expect(await recorded()).toEqual([0, 1, 2, 3]);
  writeFailure = undefined;
  events.length = 0;
  await write(1);
  expect(events).toEqual(['durably marked nothing']);
});

function chunks(...which: number[]): ChunkSet {
  const set = createChunkSet(11);
  for (const chunk of which) addChunk(set, chunk);
  return set;
}

test('does not overwrite a fully dropped piece until the updated pack entry is durable', async () => {
  const second = () => write(0, 0b0110);
  await write(0);
  await parts.batcher.sync();
  const known = parts.known.get(id);
  writeFailure = new Error('No space left on device');
  await expect(parts.marks.drop(known, pack.descriptor, chunks(0, 1, 2, 3))).rejects.toThrow(writeFailure);
  await expect(second()).rejects.toThrow(writeFailure);
  expect(present()).toEqual([]);
  writeFailure = undefined;
  events.length = 0;
  const use = parts.files.use.bind(parts.files);
  Object.assign(parts.files, {
    use: async (...args: Parameters<typeof use>) => {
      events.push('written');
      return await use(...args);
    },
  });
  await second();
  expect(events).toEqual(['durably marked nothing', 'written']);
});

test('a write that races with a drop of the same piece waits until the drop is durable', async () => {
  await write(0);
  await parts.batcher.sync();
  events.length = 0;
  const use = parts.files.use.bind(parts.files);
  Object.assign(parts.files, {
    use: async (...args: Parameters<typeof use>) => {
      events.push('written');
      return await use(...args);
    },
  });
  const dropping = parts.marks.drop(parts.known.get(id), pack.descriptor, chunks(2));
  await Promise.all([dropping, write(0), write(0)]);
  expect(events).toEqual(['durably marked 0 1 3', 'written']);
  expect(present()).toEqual([0, 1, 2, 3]);
});

test('a staging file replaces a lost pack file only after the entry no longer lists the lost chunks', async () => {
  await write(0);
  await parts.batcher.sync();
  const known = parts.known.get(id);
  // Reproduce the state in which startup recovery leaves a pack whose file is missing.
  parts.files.forget(packFile(parts.directory.packs, id));
  await rm(packFile(parts.directory.packs, id));
  loseAll(known.presence);
  known.hasFile = false;
  const path = join(parts.directory.stages, '1.stage');
  const handle = await open(path, 'wx+');
  await handle.write(pack.bytes);
  events.length = 0;
  await keepStaged(parts, { file: { path, handle }, descriptor: pack.descriptor });
  expect(events).toEqual(['durably marked nothing']);
  expect(present()).toHaveLength(11);
});

test('a read returns correct data if its chunks are dropped and rewritten concurrently', async () => {
  await write(0);
  const known = parts.known.get(id);
  const use = parts.files.use.bind(parts.files);
  let isOvertaken = false;
  Object.assign(parts.files, {
    use: async (...args: Parameters<typeof use>) => {
      Object.assign(parts.files, { use });
      isOvertaken = true;
      await parts.marks.drop(known, pack.descriptor, chunks(0, 1, 2, 3));
      await write(0);
      return await use(...args);
    },
  });
  const into = new Uint8Array(pack.run(1, 2).length);
  await parts.reader.read(known, pack.descriptor, { first: 1, count: 2 }, into);
  expect(Buffer.compare(into, pack.run(1, 2))).toBe(0);
  expect(isOvertaken).toBe(true);
});
