import { constants, fstat } from 'node:fs';
import { open } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import { errorCode, fileState } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { readFully } from './handle-pool.ts';
import { isUnchanged, type SourceFile } from './pack-source.ts';

/** Reads pack data from finished image files, which other programs can modify, replace or delete at any time. */
export interface SourceFiles {
  /**
   * Calls `work` with the open file. If the file is missing or has changed, returns undefined without calling `work`.
   * The file can still change while `work` runs.
   */
  use<T>(file: SourceFile, work: (handle: FileHandle) => Promise<T>): Promise<T | undefined>;
  /** Fills `into` from file offset `position`. Returns the number of bytes read, or 0 if the file has changed. */
  read(file: SourceFile, position: number, into: Uint8Array): Promise<number>;
  /** Closes the file once its current users have finished, so that deleting it frees its space. */
  forget(path: string): Promise<void>;
  close(): Promise<void>;
}

interface OpenFile {
  readonly path: string;
  readonly opening: Promise<FileHandle | undefined>;
  users: number;
  /** Whether to close the file when its last user has finished. */
  isOld: boolean;
}

/** Files are kept open only briefly, because a deleted file occupies disk space until it is closed. */
const KEEP_OPEN_MS = 2000;
const UNAVAILABLE = new Set(['ENOENT', 'ENOTDIR', 'ESTALE', 'EACCES', 'EPERM']);

export function createSourceFiles({ clock }: { readonly clock: Clock }): SourceFiles {
  const openFiles = new Map<string, OpenFile>();
  /** Close operations in progress, each mapped to its file's path. */
  const closing = new Map<Promise<void>, string>();

  const closeUnused = (file: OpenFile): void => {
    if (!file.isOld || file.users > 0) return;
    // Errors can be ignored: the file was only read, and any error from opening it was already reported to its users.
    const closed = file.opening.then((handle) => handle?.close()).catch(() => {});
    closing.set(closed, file.path);
    void closed.then(() => closing.delete(closed));
  };
  const retire = (path: string, file: OpenFile): void => {
    if (openFiles.get(path) === file) openFiles.delete(path);
    if (file.isOld) return;
    file.isOld = true;
    closeUnused(file);
  };
  const find = (path: string): OpenFile => {
    const known = openFiles.get(path);
    if (known) return known;
    const file: OpenFile = { path, opening: openSource(path), users: 0, isOld: false };
    openFiles.set(path, file);
    clock.after(KEEP_OPEN_MS, () => retire(path, file));
    return file;
  };
  /**
   * Runs `work` with the open file. `work` must return undefined if the file has changed. If that happens with a cached
   * handle, `work` is retried with a new handle, because the path may now refer to a different file.
   */
  const using = async <T>(
    { path }: SourceFile,
    work: (handle: FileHandle) => Promise<T | undefined>,
  ): Promise<T | undefined> => {
    for (;;) {
      const wasOpen = openFiles.has(path);
      const file = find(path);
      file.users += 1;
      try {
        const handle = await file.opening;
        const result = handle && (await work(handle));
        if (result !== undefined) return result;
        retire(path, file);
        if (!wasOpen) return undefined;
      } catch (error) {
        retire(path, file);
        throw error;
      } finally {
        file.users -= 1;
        closeUnused(file);
      }
    }
  };
  return {
    use: (file, work) => using(file, async (handle) => ((await isSame(handle, file)) ? await work(handle) : undefined)),
    async read(file, position, into) {
      const bytesRead = await using(file, async (handle) => {
        const bytes = await readFully(handle, into, position);
        return (await isSame(handle, file)) ? bytes : undefined;
      });
      return bytesRead ?? 0;
    },
    async forget(path) {
      const file = openFiles.get(path);
      if (file) retire(path, file);
      await Promise.all(closing.keys().filter((closed) => closing.get(closed) === path));
    },
    async close() {
      for (const [path, file] of openFiles) retire(path, file);
      await Promise.all(closing.keys());
    },
  };
}

async function openSource(path: string): Promise<FileHandle | undefined> {
  try {
    return await open(path, constants.O_RDONLY | constants.O_NONBLOCK);
  } catch (error) {
    if (UNAVAILABLE.has(errorCode(error) ?? '')) return undefined;
    throw error;
  }
}

/** Whether the open file still exists and is unchanged. */
function isSame({ fd }: FileHandle, file: SourceFile): Promise<boolean> {
  return new Promise((resolve, reject) => {
    fstat(fd, { bigint: true }, (error, stats) => {
      if (error) reject(error);
      else resolve(stats.nlink > 0n && isUnchanged(file, fileState(stats)));
    });
  });
}
