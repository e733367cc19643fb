import { appendFile, readFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { IMAGE, namesIn, PRIVATE_FILE, TAKEN } from './cache-directory.ts';
import type { CacheDirectory } from './cache-directory.ts';

const LIST = 'directories';

/**
 * The directories that contain image files: the cache's own, and external ones that callers have specified. The
 * external ones are listed in a plain file, so that leftover image files can be found after a crash or the loss of the
 * index.
 */
export interface ImageDirectories {
  add(directory: string): Promise<void>;
  /** Whether `path` is an image file managed by the cache. */
  hasFile(path: string): boolean;
  /** Lists the cache's files in all image directories. Skips other programs' files and unreadable directories. */
  list(): Promise<string[]>;
}

/** Returns the external directories in which a cache has created image files. Does not require the cache lock. */
export async function readImageDirectories(cachePath: string): Promise<string[]> {
  // A new cache has no list file. If the file is lost, `add` registers the directories again.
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
        const names = await namesIn(directory).catch(() => []); // its owner may have deleted or locked it
        for (const name of names)
          if (directory === images || name.endsWith(IMAGE) || name.endsWith(TAKEN)) paths.push(join(directory, name));
      }
      return paths;
    },
  };
}
