import { constants, read, write } from 'node:fs';
import { mkdir, open } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import { dirname } from 'node:path';
import { errorCode } from '@quarry/runtime';
import { PRIVATE_FILE } from './cache-directory.ts';

/**
 * An LRU pool of open file handles. Files that are in use are never closed. Neither are files with unsynced writes,
 * because the kernel reports a writeback error only to handles that were open when it occurred.
 */
export interface HandlePool {
  use<T>(path: string, options: { readonly create: boolean }, work: (handle: FileHandle) => Promise<T>): Promise<T>;
  /** Takes ownership of an open handle for `path`. */
  adopt(path: string, handle: FileHandle): void;
  /** Must be called after each write. */
  markWritten(path: string): void;
  /** Calls fdatasync if the file has been written since the last sync. */
  sync(path: string): Promise<void>;
  /**
   * Must be called before the file at `path` is replaced. Operations that are using the old handle can still finish.
   */
  forget(path: string): void;
  close(): Promise<void>;
  readonly size: number;
}

interface Entry {
  readonly opening: Promise<FileHandle>;
  users: number;
  /** Total number of writes to the file. Exceeds `syncedWrites` while there are unsynced writes. */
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
    entries.delete(path); // mark it as most recently used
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

// A read or write system call can transfer fewer bytes than requested, so the functions below loop. They avoid the
// FileHandle methods, which allocate two ArrayBuffers per call. The caller must keep the handle open.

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

/**
 * Fills `into` from file offset `position`, and returns the number of bytes read. A short read occurs only at end of
 * file.
 */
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
 * Maximum size of a single write. At 512 KiB and above the kernel uses large folios, which are slow in VMs (ext4, Linux
 * 6.18).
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
  // A single writev call accepts at most IOV_MAX buffers.
  if (buffers.length <= 1024) {
    const { bytesWritten } = await handle.writev(buffers, position);
    if (bytesWritten === expected) return;
  }
  await writeFully(handle, Buffer.concat(buffers), position);
}
