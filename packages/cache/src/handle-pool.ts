import { constants, read, write } from 'node:fs';
import { mkdir, open } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import { dirname } from 'node:path';
import { errorCode } from '@quarry/runtime';
import { PRIVATE_FILE } from './cache-directory.ts';

/**
 * Keeps files open, and closes the least recently used ones. Files in use stay open. So do unsynced files, because the
 * kernel reports a failed write only to handles that were open at that time.
 */
export interface HandlePool {
  use<T>(path: string, options: { readonly create: boolean }, work: (handle: FileHandle) => Promise<T>): Promise<T>;
  /** Adds an open handle. */
  adopt(path: string, handle: FileHandle): void;
  /** Must be called after each write. */
  markWritten(path: string): void;
  /** Calls fdatasync if there were writes since the last call. */
  sync(path: string): Promise<void>;
  /** Must be called before the path gets another file. Calls that use the old handle can finish. */
  forget(path: string): void;
  close(): Promise<void>;
  readonly size: number;
}

interface Entry {
  readonly opening: Promise<FileHandle>;
  users: number;
  /** Number of writes, and their number at the last sync. */
  writes: number;
  syncedWrites: number;
  isForgotten: boolean;
}

export function createHandlePool(options: { readonly maxOpenFiles: number }): HandlePool {
  const entries = new Map<string, Entry>();
  const closing = new Set<Promise<void>>();

  const retire = (path: string, entry: Entry): void => {
    if (entries.get(path) === entry) entries.delete(path);
    entry.isForgotten = true;
    if (entry.users > 0) return;
    const closed = entry.opening.then(
      (handle) => handle.close(),
      () => {}, // the file was never opened
    );
    closing.add(closed);
    void closed.catch(() => {}).finally(() => closing.delete(closed)); // `sync` reports failed writes
  };
  const trim = (): void => {
    let excess = entries.size - options.maxOpenFiles;
    for (const [path, entry] of entries) {
      if (excess <= 0) return;
      if (entry.users > 0 || entry.writes > entry.syncedWrites) continue;
      retire(path, entry);
      excess -= 1;
    }
  };
  const add = (path: string, opening: Promise<FileHandle>): Entry => {
    const entry: Entry = { opening, users: 0, writes: 0, syncedWrites: 0, isForgotten: false };
    entries.set(path, entry);
    opening.catch(() => retire(path, entry));
    return entry;
  };
  const find = (path: string, create: boolean): Entry => {
    const known = entries.get(path);
    if (!known) return add(path, openFile(path, create));
    entries.delete(path); // moves it to the end of the Map
    entries.set(path, known);
    return known;
  };
  const use: HandlePool['use'] = async (path, { create }, work) => {
    const entry = find(path, create);
    entry.users += 1;
    try {
      return await work(await entry.opening);
    } finally {
      entry.users -= 1;
      if (entry.isForgotten) retire(path, entry);
      else trim();
    }
  };

  return {
    use,
    adopt(path, handle) {
      const known = entries.get(path);
      if (known) retire(path, known);
      add(path, Promise.resolve(handle));
    },
    markWritten(path) {
      const entry = entries.get(path);
      if (entry) entry.writes += 1;
    },
    async sync(path) {
      const entry = entries.get(path);
      if (!entry || entry.writes === entry.syncedWrites) return;
      const { writes } = entry;
      await use(path, { create: false }, async (handle) => {
        try {
          await handle.datasync();
        } catch (error) {
          retire(path, entry);
          throw error;
        }
      });
      entry.syncedWrites = Math.max(entry.syncedWrites, writes);
    },
    forget(path) {
      const entry = entries.get(path);
      if (entry) retire(path, entry);
    },
    async close() {
      for (const [path, entry] of entries) retire(path, entry);
      await Promise.all(closing);
    },
    get size() {
      return entries.size;
    },
  };
}

async function openFile(path: string, create: boolean): Promise<FileHandle> {
  try {
    return await open(path, constants.O_RDWR);
  } catch (error) {
    if (!create || errorCode(error) !== 'ENOENT') throw error;
    await mkdir(dirname(path), { recursive: true, mode: 0o700 });
    return await open(path, constants.O_RDWR | constants.O_CREAT, PRIVATE_FILE);
  }
}

// A system call may read or write less than requested. These functions repeat it. They do not use the methods of
// FileHandle, which create two ArrayBuffers for each call. The caller keeps the handle open.

function readOnce({ fd }: FileHandle, into: Uint8Array, offset: number, position: number): Promise<number> {
  return new Promise((resolve, reject) => {
    read(fd, into, offset, into.length - offset, position, (error, bytes) => (error ? reject(error) : resolve(bytes)));
  });
}

function writeOnce({ fd }: FileHandle, part: Uint8Array, position: number): Promise<number> {
  return new Promise((resolve, reject) => {
    write(fd, part, 0, part.length, position, (error, bytes) => (error ? reject(error) : resolve(bytes)));
  });
}

/** Fills `into` from `position`. Returns fewer bytes only at the end of the file. */
export async function readFully(handle: FileHandle, into: Uint8Array, position: number): Promise<number> {
  let done = 0;
  while (done < into.length) {
    const bytesRead = await readOnce(handle, into, done, position + done);
    if (bytesRead === 0) break;
    done += bytesRead;
  }
  return done;
}

/**
 * Maximum size of one write. From 512 KiB on the kernel uses large folios, which are slow in virtual machines (ext4,
 * Linux 6.18).
 */
const WRITE_BYTES = 448 * 1024;

export async function writeFully(handle: FileHandle, bytes: Uint8Array, position: number): Promise<void> {
  let done = 0;
  while (done < bytes.length) {
    done += await writeOnce(handle, bytes.subarray(done, done + WRITE_BYTES), position + done);
  }
}

/** Writes several buffers, with one system call if possible. */
export async function writeAllFully(
  handle: FileHandle,
  buffers: readonly Uint8Array[],
  position: number,
): Promise<void> {
  const expected = buffers.reduce((sum, buffer) => sum + buffer.length, 0);
  if (expected === 0) return;
  // Maximum number of buffers for one system call (IOV_MAX).
  if (buffers.length <= 1024) {
    const { bytesWritten } = await handle.writev(buffers, position);
    if (bytesWritten === expected) return;
  }
  await writeFully(handle, Buffer.concat(buffers), position);
}
