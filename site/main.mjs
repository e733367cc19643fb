// Builds the documentation site in site/dist/html. The site generator is installed on demand, and only under site/.
import { cpSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { ensureInstalled, InstallError } from '../tools/install.mjs';
import { findLinkErrors, openRepository } from '../tools/site/links.ts';
import { sitePages } from '../tools/site/site-pages.ts';

function fail(message) {
  console.error(message);
  process.exit(1);
}

const args = process.argv.slice(2);
if (args.some((arg) => arg !== '--serve')) fail('Usage: npm run site [-- --serve]');

// VitePress links Vue into the working directory's node_modules, so it must run in site/.
process.chdir(import.meta.dirname);
const repository = openRepository('..');
const errors = findLinkErrors(repository);
if (errors.length > 0) fail(errors.join('\n'));

try {
  await ensureInstalled(import.meta.dirname);
} catch (error) {
  fail(error instanceof InstallError ? error.message : error);
}

rmSync('dist', { recursive: true, force: true });
const { pages, images } = sitePages(repository);
for (const image of images) cpSync(join('..', image), join('dist/pages/public', image));
for (const [name, text] of pages) {
  const file = join('dist/pages', name);
  mkdirSync(dirname(file), { recursive: true });
  writeFileSync(file, text);
}

const { build } = await import('vitepress');
await build(import.meta.dirname);

if (args.includes('--serve')) {
  // Use Vite's preview server, because the VitePress one always listens on all interfaces.
  const { preview } = await import('vite');
  const server = await preview({ appType: 'mpa', build: { outDir: 'dist/html' }, preview: { host: '127.0.0.1' } });
  console.log(`Serving the documentation at ${server.resolvedUrls.local[0]} (press Ctrl-C to stop).`);
} else {
  console.log('Built the site in site/dist/html. To view it, run: npm run site -- --serve');
}
