import { open, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { encodeDisk } from '@quarry/qcow2';
import { errorCode } from '@quarry/runtime';
import type { Clock, Logger } from '@quarry/runtime';
import { exists, ignoreMissing, sync } from './instance-files.ts';
import type { BaseFiles } from './instance-files.ts';

const CLUSTER_BYTES = 65_536;
/** Header, tables and one cluster of data. */
const FILE_BYTES = 6 * CLUSTER_BYTES;

const MARK = 'Quarry: this is not an image. ';
const TEXT = `${MARK}Nova found it in place of a snapshot whose instance has its disk already. It can be deleted.\n`;

/**
 * A complete qcow2 image of 64 KiB that only contains text. Nova inspects the file that it has downloaded, and converts
 * it to raw. An empty or sparse file would be a disk full of zeros, so there are none in it.
 */
export function createStandIn(): Uint8Array {
  const { head } = encodeDisk({ virtualBytes: CLUSTER_BYTES, data: Uint32Array.of(0), zeroed: new Uint32Array() });
  return Buffer.concat([head, Buffer.alloc(CLUSTER_BYTES, TEXT)]);
}

/** Recognises a stand-in by its text, as qcow2 and as the raw image that Nova makes of it. */
export async function isStandIn(path: string): Promise<boolean> {
  try {
    await using file = await open(path, 'r');
    const { size } = await file.stat();
    if (size !== CLUSTER_BYTES && size !== FILE_BYTES) return false;
    const { buffer } = await file.read(Buffer.alloc(MARK.length), 0, MARK.length, size - CLUSTER_BYTES);
    return buffer.toString('latin1') === MARK;
  } catch (error) {
    if (errorCode(error) === 'ENOENT') return false;
    throw error;
  }
}

const CHECK_MS = 200;
const MAX_AGE_MS = 15 * 60_000;
/** Files in `_base` that can be a stand-in: as qcow2, while Nova converts it, and as raw. */
const NAMES = /^[0-9a-f]{40}(?:[.](?:part|converted))?$/;

/**
 * Stand-ins that Nova still reads. If another instance was created from the same snapshot now, its disk would be based
 * on the stand-in. So each is removed as soon as Nova has changed the disk of its instance, or deleted it: the other
 * instance then fails to start, and does not run with a wrong disk.
 */
export function createStandIns({ clock, logger }: { readonly clock: Clock; readonly logger: Logger }) {
  const needed = new Map<string, { readonly files: BaseFiles; readonly disk: string; readonly sinceMs: number }>();
  let isChecking = false;
  const remove = async (files: BaseFiles): Promise<void> => {
    await removeStandIns([files.part, files.converted, files.base]);
    // Only now: Nova would create a disk on the stand-in.
    const disk = needed.get(files.base)?.disk;
    if (disk !== undefined) await removeIfUnused(disk);
    needed.delete(files.base);
  };
  const isOver = async (files: BaseFiles, disk: string, sinceMs: number): Promise<boolean> => {
    if (clock.now() - sinceMs > MAX_AGE_MS || !(await isUnused(disk))) return true;
    // In the order in which Nova renames them.
    for (const path of [files.part, files.converted, files.base]) if (await exists(path)) return false;
    return true;
  };
  const check = async (): Promise<void> => {
    for (const { files, disk, sinceMs } of needed.values())
      try {
        if (await isOver(files, disk, sinceMs)) await remove(files);
      } catch (error) {
        logger.error('cannot remove a stand-in', { path: files.base, error });
      }
    isChecking = needed.size > 0;
    if (isChecking) clock.after(CHECK_MS, () => void check());
  };
  return {
    get size(): number {
      return needed.size;
    },
    /**
     * Removes the stand-in in these files when Nova no longer needs it for `disk`. Also removes the disk if Nova has
     * given up.
     */
    add(files: BaseFiles, disk: string): void {
      needed.set(files.base, { files, disk, sinceMs: clock.now() });
      if (isChecking) return;
      isChecking = true;
      clock.after(CHECK_MS, () => void check());
    },
    remove,
    /** Removes all stand-ins, also those of a placer that was killed. */
    async removeAll(baseDirectory: string): Promise<void> {
      const names = (await readdir(baseDirectory).catch(ignoreMissing)) ?? [];
      const removed = await removeStandIns(
        names.filter((name) => NAMES.test(name)).map((name) => join(baseDirectory, name)),
      );
      needed.clear();
      if (removed > 0) logger.info('removed stand-ins', { removed });
    },
  };
}

/** Never removes another file. */
async function removeStandIns(paths: readonly string[]): Promise<number> {
  let removed = 0;
  for (const path of paths) {
    if (!(await isStandIn(path))) continue;
    await rm(path, { force: true });
    removed += 1;
  }
  // After a power cut, the file would be back without its text.
  if (removed > 0) await sync(dirname(paths[0] ?? ''));
  return removed;
}

/**
 * A file beside a disk that Nova has not used yet. If the unshelve fails, the disk must go: Nova would keep it for a
 * later unshelve, when it is out of date.
 */
const ENDING = '.quarry-unused';
const markOf = (disk: string): string => disk + ENDING;

/** Marks the disk `disk`, whose complete file is still called `unfinished`. */
export async function markUnused(disk: string, unfinished: string): Promise<void> {
  await writeFile(markOf(disk), await stateOf(unfinished), { flush: true });
}

/** Whether Nova and libvirt have left the disk as it was written. */
async function isUnused(disk: string): Promise<boolean> {
  const mark = await readFile(markOf(disk), 'utf8').catch(ignoreMissing);
  return mark !== undefined && mark === (await stateOf(disk));
}

/** Deletes a disk that nothing has used, and the mark. */
export async function removeIfUnused(disk: string): Promise<void> {
  if (await isUnused(disk)) await rm(disk, { force: true });
  await rm(markOf(disk), { force: true });
}

/** The disks with a mark, after a placer was killed. */
export async function findMarked(instancesPath: string): Promise<readonly string[]> {
  const names = (await readdir(instancesPath).catch(ignoreMissing)) ?? [];
  const marked = await Promise.all(
    names.map(async (name): Promise<readonly string[]> => {
      const files = await readdir(join(instancesPath, name)).catch((): string[] => []); // not a directory
      return files
        .filter((file) => file.endsWith(ENDING))
        .map((file) => join(instancesPath, name, file.slice(0, -ENDING.length)));
    }),
  );
  return marked.flat();
}

/** Nova's rebase writes to the disk, and libvirt gives it to another user. */
async function stateOf(path: string): Promise<string> {
  const found = await stat(path, { bigint: true }).catch(ignoreMissing);
  return found ? [found.ino, found.size, found.mtimeNs, found.uid].join('-') : 'missing';
}
