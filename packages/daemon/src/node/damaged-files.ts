/** Turns the files in which verification found bad blocks into warnings for `quarry status`. */
import { stat } from 'node:fs/promises';
import type { ImageRef } from '@quarry/content';
import type { Clock } from '@quarry/runtime';
import { DAMAGE_WARNING_MS, type Warnings } from '../common/warnings.ts';

export interface DamagedFiles {
  /** The cache has already dropped the bad chunks, so this warning expires. */
  readonly noteCacheFile: (path: string) => void;
  /** Only an operator can replace a base file, so this warning lasts until the path refers to another file. */
  readonly noteBaseFile: (image: ImageRef, path: string) => void;
  close(): void;
}

const CACHE_DAMAGE_TOPIC = 'damaged-chunks';
const MAX_NAMED_FILES = 5;
const RECHECK_MS = 10_000;

export function createDamagedFiles(deps: { readonly clock: Clock; readonly warnings: Warnings }): DamagedFiles {
  const { clock, warnings } = deps;
  let cacheFiles: readonly string[] = [];
  /** Maps the path of each damaged base file to the function that cancels its next check. */
  const watched = new Map<string, () => void>();

  const watch = async (path: string, damaged?: string): Promise<void> => {
    const current = await identify(path);
    if (!watched.has(path)) return;
    if (current === undefined || current !== (damaged ?? current)) {
      watched.delete(path);
      return warnings.set(path, undefined);
    }
    const cancel = clock.after(RECHECK_MS, () => void watch(path, current));
    watched.get(path)?.();
    watched.set(path, cancel);
  };
  return {
    noteCacheFile(path) {
      const earlier = warnings.find(CACHE_DAMAGE_TOPIC) === undefined ? [] : cacheFiles;
      cacheFiles = [...new Set([path, ...earlier])].slice(0, MAX_NAMED_FILES + 1);
      const more = cacheFiles.length > MAX_NAMED_FILES ? ' and other files' : '';
      const names = cacheFiles.slice(0, MAX_NAMED_FILES).join(', ') + more;
      const message = `the cache had corrupt or unreadable blocks in ${names}. Quarry discarded them and downloads them again. Check this host's disk`;
      warnings.set(CACHE_DAMAGE_TOPIC, message, { forMs: DAMAGE_WARNING_MS });
    },
    noteBaseFile(image, path) {
      const message = `the base file ${path} of image ${image} has corrupt or unreadable blocks. Prepared disks do not use those blocks, but other instances can. Check this host's disk, and run "quarry doctor --verify"`;
      warnings.set(path, message);
      watched.set(path, watched.get(path) ?? (() => {}));
      void watch(path);
    },
    close() {
      for (const cancel of watched.values()) cancel();
      watched.clear();
    },
  };
}

/** Includes the creation time, because a file system reuses the inode number of a deleted file. */
function identify(path: string): Promise<string | undefined> {
  return stat(path, { bigint: true }).then(
    ({ ino, birthtimeNs }) => `${ino} ${birthtimeNs}`,
    () => undefined, // no instance can start on a file that cannot be found
  );
}
