/**
 * Builds the console's static files. `tools/bundle.ts` stores them next to the daemon, so that the daemon does not need
 * esbuild at runtime.
 */
import { createHash } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { build, stop } from 'esbuild';
import type { LoadTestReport } from './report.ts';

export { resample, sampleIntervalMs } from './report.ts';
export type { Problem, LoadTestOutcome, LoadTestReport } from './report.ts';

export interface PageFile {
  /** The file name, such as `index.html` or `page.js`. */
  readonly name: string;
  readonly bytes: Uint8Array;
  /** Absolute paths of the source files that were compiled into this file. */
  readonly sources?: readonly string[];
}

const folder = join(import.meta.dirname, 'page');

/** Rejects with esbuild's errors if compilation fails. */
export async function buildPage(): Promise<readonly PageFile[]> {
  return [{ name: 'index.html', bytes: await readFile(join(folder, 'index.html')) }, ...(await compile('main.tsx'))];
}

/**
 * Builds a load test report as a self-contained HTML file. Its content security policy allows only the inline script
 * and style, and no network requests.
 */
export async function buildReport(report: LoadTestReport): Promise<string> {
  const files = await compile('report-main.tsx');
  const [script, style] = ['page.js', 'look.css'].map((wanted) =>
    new TextDecoder().decode(files.find(({ name }) => name === wanted)?.bytes),
  );
  const hash = (text = ''): string => `'sha256-${createHash('sha256').update(text).digest('base64')}'`;
  // Escape "<" so that text in the data cannot close the enclosing script element.
  const data = JSON.stringify(report).replaceAll('<', String.raw`\u003c`);
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta http-equiv="content-security-policy" content="default-src 'none'; script-src ${hash(script)}; style-src ${hash(style)}">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Quarry</title>
<style>${style}</style>
<div id="page"><noscript>This report needs JavaScript.</noscript></div>
<script id="report" type="application/json">${data}</script>
<script type="module">${script}</script>
</html>
`;
}

async function compile(main: string): Promise<readonly PageFile[]> {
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
