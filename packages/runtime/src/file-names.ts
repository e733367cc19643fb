import { constants, link, open, rename, rm, writeFile } from 'node:fs/promises';
import { replaceFile } from './replace-file.ts';

/**
 * Changes the names in a directory. If the directory belongs to another user, a process of that user does this, and the
 * caller only reads and writes the bytes of files. Each call rejects with the error of the system, or of that process.
 */
export interface FileNames {
  /** Creates an empty, private file that the caller may write. Rejects if the name exists. */
  create(path: string): Promise<void>;
  /** Replaces a small, private file as `replaceFile` does. */
  replace(path: string, content: Uint8Array): Promise<void>;
  /** Gives a file a second name, and lets all users read it. The caller must not write it any more. */
  link(path: string, newPath: string): Promise<void>;
  rename(path: string, newPath: string): Promise<void>;
  /** Succeeds if the name does not exist. */
  remove(path: string): Promise<void>;
}

/** As Nova's own base files. The directory decides who can reach the file. */
const READABLE_FILE = 0o644;
const OWNER_WRITES = 0o200;

/** Changes names in this process. `privateMode` is the mode of new files. */
export function createFileNames(privateMode = 0o600): FileNames {
  return {
    create: (path) => writeFile(path, '', { flag: 'wx', mode: privateMode }),
    replace: (path, content) => replaceFile(path, content, { mode: privateMode }),
    async link(path, newPath) {
      await using file = await open(path, constants.O_NOFOLLOW | constants.O_NONBLOCK);
      // The owner of an earlier name may have made the file read-only on purpose.
      if ((((await file.stat()).mode & 0o7777) | OWNER_WRITES) !== READABLE_FILE) await file.chmod(READABLE_FILE);
      await link(path, newPath);
    },
    rename,
    remove: (path) => rm(path, { force: true }),
  };
}
