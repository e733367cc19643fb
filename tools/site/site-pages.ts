import { dirname, relative } from 'node:path';
import { replaceLinks, type Repository, resolveLink, START_PAGE } from './links.ts';

const IMAGE_FILE = /[.](svg|png|jpe?g|gif|webp)$/;

function pageNameOf(path: string): string {
  if (path === START_PAGE) return 'index.md';
  // VitePress skips names that start with a dot.
  return `${path.replace(/[.]md$/, '').replaceAll(/(?<=^|\/)[.]/g, '_')}.md`;
}

function markdownOf(path: string, { files, read }: Repository): string {
  if (path.endsWith('.md')) return read(path).replaceAll(/^<!--.*?-->/gms, '');
  // Nine in ten pages are of this kind, and rendering the sidebar for each would slow down the build.
  const head = `---\nsearch: false\nsidebar: false\naside: false\nnext: false\n---\n# \`${path}\`\n\n`;
  const fence = '`'.repeat(8);
  if (files.includes(path)) return `${head}${fence}text\n${read(path).trimEnd()}\n${fence}\n`;
  const inside = files.filter((file) => file.startsWith(`${path}/`));
  return head + inside.map((file) => `- [\`${relative(path, file)}\`](${relative(dirname(path), file)})\n`).join('');
}

/**
 * Collects everything reachable by links from the start page. Returns the Markdown of each page, keyed by page name,
 * and the paths of the images. Linked source files and directories also become pages, so the site does not depend on a
 * repository URL.
 */
export function sitePages(repository: Repository): { pages: Map<string, string>; images: Set<string> } {
  const pages = new Map<string, string>();
  const images = new Set<string>();
  const reached = new Set([START_PAGE]);
  for (const source of reached) {
    const text = replaceLinks(markdownOf(source, repository), (address) => {
      const { path, anchor } = resolveLink(source, address);
      if (IMAGE_FILE.test(path)) {
        images.add(path);
        return `/${path}`;
      }
      reached.add(path);
      return anchor === '' ? `/${pageNameOf(path)}` : `/${pageNameOf(path)}#${anchor}`;
    });
    pages.set(pageNameOf(source), text);
  }
  return { pages, images };
}
