import { mkdir, open } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { readFileSync, type BigIntStats } from 'node:fs';
import { errorCode } from './coded-error.ts';

export interface FileHole {
  readonly offset: number;
  readonly length: number;
}

/** A byte range in an open file. The descriptor is valid in every thread of the process. */
export interface FileRange {
  readonly fd: number;
  readonly position: number;
  readonly length: number;
}

/**
 * Returns a version key for a file's contents, based on its inode, size and mtime. Expects the result of `stat` with
 * the `bigint` option.
 */
export function fileState({ ino, size, mtimeNs }: Pick<BigIntStats, 'ino' | 'size' | 'mtimeNs'>): string {
  return `file:${ino}-${size}-${mtimeNs}`;
}

/**
 * Creates a directory and any missing parents. Node's recursive `mkdir` reports ENOENT on a read-only file system,
 * whereas this function rejects with the actual error (EROFS in that case) for the first directory that cannot be
 * created.
 */
export async function makeDirectory(path: string, options: { readonly mode?: number } = {}): Promise<void> {
  try {
    await mkdir(path, { ...options, recursive: true });
  } catch (error) {
    const parent = dirname(path);
    if (errorCode(error) !== 'ENOENT' || parent === path) throw error;
    await makeDirectory(parent, options);
    await mkdir(path, options);
  }
}

/** Errors from file systems that cannot sync a directory, such as CIFS and some FUSE file systems. */
const NO_DIRECTORY_SYNC = new Set<string | undefined>(['EINVAL', 'ENOTSUP', 'ENOSYS']);

/**
 * Syncs a directory so that its new entries are durable. Resolves to false if the file system does not support this.
 */
export async function syncDirectory(path: string): Promise<boolean> {
  await using handle = await open(path, 'r');
  try {
    await handle.sync();
    return true;
  } catch (error) {
    if (NO_DIRECTORY_SYNC.has(errorCode(error))) return false;
    throw error;
  }
}

const DISK_FAULTS = new Set<string | undefined>([
  ...'ENOSPC EDQUOT EFBIG EROFS EIO EMFILE ENFILE ESTALE ENOTCONN ENODEV ENXIO ENOTSUP EREMOTEIO'.split(' '),
  ...'EBADMSG EUCLEAN LEVEL_IO_ERROR CACHE_IO CACHE_DISK_FULL'.split(' '),
]);

/** Returns whether an error or one of its causes indicates a full or failing disk, as opposed to a misconfiguration. */
export function isDiskFault(error: unknown): boolean {
  return error instanceof Error && (DISK_FAULTS.has(errorCode(error)) || isDiskFault(error.cause));
}

/** Flushes a file in the background while it is being written, so that the final sync is fast. */
export interface WriteBehind {
  /** Counts written bytes, and starts a background sync every 16 MiB unless one is already running. */
  wrote(bytes: number): void;
  /**
   * Call this before the final sync. Rejects if a background sync failed. Linux reports a writeback error only once per
   * open file, so the final sync would otherwise hide the data loss (Documentation/filesystems/vfs.rst, "errors during
   * writeback").
   */
  settle(): Promise<void>;
}

const WRITE_BEHIND_BYTES = 16 * 2 ** 20;

export function createWriteBehind(file: Pick<FileHandle, 'datasync'>): WriteBehind {
  let unsyncedBytes = 0;
  /** The sync that is in progress or has failed. */
  let syncing: Promise<void> | undefined;
  return {
    wrote(bytes) {
      unsyncedBytes += bytes;
      if (unsyncedBytes < WRITE_BEHIND_BYTES || syncing) return;
      unsyncedBytes = 0;
      syncing = file.datasync();
      syncing.then(
        () => (syncing = undefined),
        () => {}, // reported by `settle`
      );
    },
    settle: async () => await syncing,
  };
}

/** Returns this process's soft limit on open files, or undefined if the system does not report it. */
export function openFileLimit(root = '/'): number | undefined {
  try {
    const [, soft] = /^Max open files\s+(\w+)/m.exec(readFileSync(join(root, 'proc/self/limits'), 'utf8')) ?? [];
    return soft === undefined ? undefined : Number(soft) || Infinity;
  } catch {
    return undefined; // /proc is not available
  }
}
