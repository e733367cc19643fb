import { appendFile, readFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { IMAGE, namesIn, PRIVATE_FILE, TAKEN } from './cache-directory.ts';
import type { CacheDirectory } from './cache-directory.ts';

const LIST = 'directories';

/**
 * The directories with image files: that of the cache, and those that callers have named. A file lists the latter, so
 * that leftovers are found after a crash, and after the loss of the index.
 */
export interface ImageDirectories {
  add(directory: string): Promise<void>;
  /** Whether this is an image file of the cache. */
  hasFile(path: string): boolean;
  /** Paths of the cache's files. Skips the files of other programs, and directories that cannot be read. */
  list(): Promise<string[]>;
}

/** The directories outside of a cache in which it has made image files. Needs no lock. */
export async function readImageDirectories(cachePath: string): Promise<string[]> {
  // A new cache has no list. If it is lost, `add` names the directories again.
  const lines = (await readFile(join(cachePath, LIST), 'utf8').catch(() => '')).split('\n');
  return lines.filter((line) => line.startsWith('/'));
}

export async function openImageDirectories({ path, images }: CacheDirectory): Promise<ImageDirectories> {
  const file = join(path, LIST);
  const all = new Set([images, ...(await readImageDirectories(path))]);
  return {
    async add(directory) {
      if (all.has(directory)) return;
      await appendFile(file, `\n${directory}\n`, { mode: PRIVATE_FILE, flush: true });
      all.add(directory);
    },
    hasFile: (other) => other.endsWith(IMAGE) && all.has(dirname(other)),
    async list() {
      const paths: string[] = [];
      for (const directory of all) {
        const names = await namesIn(directory).catch(() => []); // its owner may have removed or locked it
        for (const name of names)
          if (directory === images || name.endsWith(IMAGE) || name.endsWith(TAKEN)) paths.push(join(directory, name));
      }
      return paths;
    },
  };
}
