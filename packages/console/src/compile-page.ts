/** Compiles a page's script and styles. The npm package replaces this module (see `tools/npm/prepare.ts`). */
import { basename, join } from 'node:path';
import { build, stop } from 'esbuild';

export interface PageFile {
  /** The file name, such as `index.html` or `page.js`. */
  readonly name: string;
  readonly bytes: Uint8Array;
  /** Absolute paths of the source files that were compiled into this file. */
  readonly sources?: readonly string[];
}

const folder = join(import.meta.dirname, 'page');

export async function compilePage(main: string): Promise<readonly PageFile[]> {
  try {
    const { outputFiles, metafile } = await build({
      absWorkingDir: folder,
      entryPoints: { page: main, look: 'look.css' },
      outdir: '.',
      write: false,
      metafile: true,
      bundle: true,
      format: 'esm',
      platform: 'browser',
      conditions: ['source'],
      target: ['chrome120', 'firefox121', 'safari17'],
      jsx: 'automatic',
      jsxImportSource: 'preact',
      minify: true,
      charset: 'utf8',
      legalComments: 'none',
      logLevel: 'silent',
    });
    return outputFiles.map(({ path, contents }) => ({
      name: basename(path),
      bytes: contents,
      sources: Object.keys(metafile.outputs[basename(path)]?.inputs ?? {}).map((input) => join(folder, input)),
    }));
  } finally {
    await stop(); // otherwise the esbuild process keeps running
  }
}
