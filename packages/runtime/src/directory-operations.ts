import { constants, link, open, rename, rm, writeFile } from 'node:fs/promises';
import { replaceFile } from './replace-file.ts';

/**
 * Operations on directory entries. If the directory belongs to another user, a process running as that user performs
 * them, and the caller only reads and writes file contents. Each method rejects with the system error, or with the
 * error that the other process reports.
 */
export interface DirectoryOperations {
  /** Creates an empty private file that the caller can write to. Rejects if the path exists. */
  create(path: string): Promise<void>;
  /** Atomically replaces a small private file, like `replaceFile`. */
  replace(path: string, content: Uint8Array): Promise<void>;
  /** Creates a hard link and makes the file world-readable. The caller must not write to the file afterwards. */
  link(path: string, newPath: string): Promise<void>;
  rename(path: string, newPath: string): Promise<void>;
  /** Succeeds even if the path does not exist. */
  remove(path: string): Promise<void>;
}

/** The same mode as Nova's own base files. Access is controlled by the directory's permissions. */
const READABLE_FILE = 0o644;
const OWNER_WRITES = 0o200;

/** Performs the operations in this process. `privateMode` is the mode for new files. */
export function createDirectoryOperations(privateMode = 0o600): DirectoryOperations {
  return {
    create: (path) => writeFile(path, '', { flag: 'wx', mode: privateMode }),
    replace: (path, content) => replaceFile(path, content, { mode: privateMode }),
    async link(path, newPath) {
      await using file = await open(path, constants.O_NOFOLLOW | constants.O_NONBLOCK);
      // Keep mode 0444, because the owner of an existing link may have made the file read-only on purpose.
      if ((((await file.stat()).mode & 0o7777) | OWNER_WRITES) !== READABLE_FILE) await file.chmod(READABLE_FILE);
      await link(path, newPath);
    },
    rename,
    remove: (path) => rm(path, { force: true }),
  };
}
