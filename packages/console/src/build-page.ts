/**
 * Builds the console's static files. `tools/bundle.ts` stores them next to the daemon, so that the daemon does not need
 * esbuild at runtime.
 */
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { compilePage, type PageFile } from './compile-page.ts';

/** Rejects with esbuild's errors if compilation fails. */
export async function buildPage(): Promise<readonly PageFile[]> {
  const bytes = await readFile(join(import.meta.dirname, 'page/index.html'));
  return [{ name: 'index.html', bytes }, ...(await compilePage('main.tsx'))];
}
