import { readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import type * as InClone from '../../packages/console/src/compile-page.ts';

/** Returns the files that `prepare.ts` has compiled. This module runs from `dist/lib`. */
export const compilePage: typeof InClone.compilePage = async (main) => {
  const folder = join(import.meta.dirname, '../compiled', main);
  const names = await readdir(folder);
  return await Promise.all(names.map(async (name) => ({ name, bytes: await readFile(join(folder, name)) })));
};
