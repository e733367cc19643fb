// Simulates a power failure for a directory without killing a process. The test takes a snapshot of all files at one
// instant, closes the cache, and then restores the snapshot. Inodes and hard links are preserved.
import {
  chmodSync,
  closeSync,
  copyFileSync,
  fstatSync,
  linkSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { open } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import { join, relative } from 'node:path';
import { errorCode } from '@quarry/runtime';

export interface Power extends Disposable {
  /**
   * Runs `work` and `close`, and then restores the directory to its state at one instant during `work`.
   * @param instant index of the failure point. Each start and end of a sync is one instant, and the end of `work` is
   *   the last
   * @param losesUnsynced whether pack and image files lose their unsynced data. If false, simulates only a process
   *   crash
   */
  failDuring(
    work: () => Promise<void>,
    close: () => Promise<void>,
    instant: number,
    losesUnsynced: boolean,
  ): Promise<void>;
}

const DATA_FILE = /\.(pack|image)$/;

/** Intercepts every sync in this process until the result is disposed. */
export async function watchPower(root: string): Promise<Power> {
  await using sample = await open(import.meta.filename);
  const prototype = Object.getPrototypeOf(sample) as Record<'sync' | 'datasync', (this: FileHandle) => Promise<void>>;
  const originals = { sync: prototype.sync, datasync: prototype.datasync };
  const syncedByInode = new Map<number, Buffer>();
  /** Files are kept open so that their inode numbers are not reused. */
  const descriptors: number[] = [];
  let onInstant = (): void => {};

  for (const name of ['sync', 'datasync'] as const) {
    prototype[name] = async function () {
      onInstant();
      const stats = fstatSync(this.fd);
      const fd = stats.isFile() ? openSync(`/proc/self/fd/${this.fd}`, 'r') : undefined;
      if (fd !== undefined) descriptors.push(fd);
      const bytes = fd === undefined ? undefined : readFileSync(fd);
      await originals[name].call(this);
      if (bytes) syncedByInode.set(stats.ino, bytes);
      onInstant();
    };
  }
  return {
    async failDuring(work, close, instant, losesUnsynced) {
      let restore: (() => void) | undefined;
      let instantsLeft = instant;
      const note = (): (() => void) => snapshotFiles(root, losesUnsynced ? syncedByInode : undefined);
      onInstant = () => {
        if (instantsLeft === 0) restore = note();
        instantsLeft -= 1;
      };
      await work().catch((error: unknown) => {
        if (!restore) throw error; // errors after the simulated failure are irrelevant
      });
      onInstant = () => {};
      restore ??= note();
      await close();
      restore();
      for (const path of filesBelow(root)) syncedByInode.set(statSync(path).ino, readFileSync(path));
      for (const path of filesBelow(root)) descriptors.push(openSync(path, 'r'));
    },
    [Symbol.dispose]() {
      Object.assign(prototype, originals);
      for (const fd of descriptors) closeSync(fd);
    },
  };
}

export function filesBelow(directory: string): string[] {
  const entries = readdirSync(directory, { recursive: true, withFileTypes: true });
  return entries.filter((entry) => entry.isFile()).map(({ parentPath, name }) => join(parentPath, name));
}

/** Takes a snapshot of the files under `root`, and returns a function that restores it. */
function snapshotFiles(root: string, syncedByInode: ReadonlyMap<number, Buffer> | undefined): () => void {
  const shadow = `${root}.shadow`;
  const noted: { readonly path: string; readonly bytes: Buffer; readonly mode: number }[] = [];
  for (const entry of readdirSync(root, { recursive: true, withFileTypes: true })) {
    const path = join(entry.parentPath, entry.name);
    const copy = join(shadow, relative(root, path));
    mkdirSync(entry.isDirectory() ? copy : join(copy, '..'), { recursive: true });
    if (entry.isDirectory()) continue;
    try {
      if (entry.parentPath.endsWith('/index')) {
        copyFileSync(path, copy);
        continue;
      }
      linkSync(path, copy);
    } catch (error) {
      if (errorCode(error) === 'ENOENT') continue; // another thread just deleted it
      throw error;
    }
    const { ino, mode } = statSync(copy);
    const isLossy = syncedByInode && DATA_FILE.test(path);
    noted.push({ path, mode, bytes: isLossy ? (syncedByInode.get(ino) ?? Buffer.alloc(0)) : readFileSync(copy) });
  }
  return () => {
    rmSync(root, { recursive: true });
    renameSync(shadow, root);
    // Restore pack and image files last, so that their contents win if another path is a hard link to the same inode.
    for (const { path, bytes, mode } of noted.sort((a, b) => +DATA_FILE.test(a.path) - +DATA_FILE.test(b.path))) {
      if (!readFileSync(path).equals(bytes)) writeFileSync(path, bytes);
      chmodSync(path, mode);
    }
  };
}
