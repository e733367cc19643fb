import { readdir, rm } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import type { Clock, Logger } from '@quarry/runtime';
import { exists, ignoreMissing } from './instance-files.ts';
import type { BaseFiles } from './instance-files.ts';
import { isStandIn } from './stand-in.ts';
import { isUnused, removeIfUnused } from './unused-disk.ts';
import { sync } from './write-file.ts';

const CHECK_MS = 200;
const MAX_AGE_MS = 15 * 60_000;
/** Files in `_base` that can be a stand-in: as qcow2, while Nova converts it, and as raw. */
const NAMES = /^[0-9a-f]{40}(?:[.](?:part|converted))?$/;

export type StandIns = ReturnType<typeof createStandIns>;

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
     * Removes the stand-in in these files when Nova no longer needs it for `disk`. Also removes the disk if Nova has given
     * up.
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
