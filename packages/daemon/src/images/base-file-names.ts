/** Finds the files that Nova keeps of some images in `_base`. Quarry never deletes them, because instances need them. */
import { createHash } from 'node:crypto';
import { readdir } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { errorCode } from '@quarry/runtime';

const NAME_LENGTH = 40;

/** Nova's name for an image's base file. It also identifies the image to hosts that must not learn its ID. */
export function baseNameOf(image: string): string {
  return createHash('sha1').update(image).digest('hex');
}

/** Returns the `baseNameOf` the image to which a file belongs. */
export function baseNameIn(path: string): string {
  return basename(path).slice(0, NAME_LENGTH);
}

/** Returns the paths, including those of unfinished files such as `NAME.part`. Rejects if `directory` is unreadable. */
export async function findBaseFiles(directory: string, names: ReadonlySet<string>): Promise<string[]> {
  if (names.size === 0) return [];
  const files = await readdir(directory).catch((error: unknown) => {
    if (errorCode(error) !== 'ENOENT') throw error;
    return []; // Nova does not run on this host, or has downloaded nothing yet
  });
  return files.filter((file) => names.has(baseNameIn(file))).map((file) => join(directory, file));
}
