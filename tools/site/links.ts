// Parses links and headings in the repository's Markdown the way GitHub does. Shared by the link check and the
// documentation site.
import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

export const START_PAGE = 'docs/README.md';

export interface Repository {
  /** All files that git does not ignore, relative to the repository root. */
  readonly files: readonly string[];
  readonly read: (file: string) => string;
}

const FENCE = /^ *(?<fence>`{3,})[^`\n]*\n.*?^ *\k<fence>/gms;
const CODE = /(?<!\\)(?<ticks>`+)(?:(?!\n\n).)+?\k<ticks>/s;
/** Matches the target in `[text](target)` or `[label]: target`, unless it has a URL scheme. */
const ADDRESS = /(?<=\]\(|^\[[^\]^\n]+\]: )(?![a-z]+:)([^)\s]+)/m;
const CODE_OR_ADDRESS = new RegExp(`${ADDRESS.source}|${FENCE.source}|${CODE.source}`, 'gms');

export function openRepository(root: string): Repository {
  const args = ['-c', 'safe.directory=*', 'ls-files', '--cached', '--others', '--exclude-standard'];
  const listed = execFileSync('git', args, { cwd: root, encoding: 'utf8' }).trim().split('\n');
  return {
    files: listed.filter((file) => existsSync(join(root, file))),
    read: (file) => readFileSync(join(root, file), 'utf8'),
  };
}

/** Rewrites the target of each local link, leaving code spans and code blocks unchanged. */
export function replaceLinks(text: string, replace: (address: string) => string): string {
  return text.replaceAll(CODE_OR_ADDRESS, (code, address?: string) => (address ? replace(address) : code));
}

/** Resolves a link to a path relative to the repository root, and an anchor (empty if the link has none). */
export function resolveLink(page: string, address: string): { path: string; anchor: string } {
  const [to = '', anchor = ''] = address.split('#');
  return { path: to === '' ? page : join(dirname(page), to, '.'), anchor };
}

/** Converts a heading to its GitHub anchor: lowercase, punctuation removed, and spaces replaced by hyphens. */
export function slugify(title: string): string {
  return title
    .toLowerCase()
    .replaceAll(/[^\p{L}\p{M}\p{Nd} _-]/gu, '')
    .replaceAll(' ', '-');
}

export function anchorsOf(text: string): ReadonlySet<string> {
  const anchors = new Set<string>();
  for (const [, title = ''] of text.replaceAll(FENCE, '').matchAll(/^#+ (.+)$/gm)) {
    const slug = slugify(replaceLinks(title.trim(), () => ''));
    let anchor = slug;
    for (let repeat = 1; anchors.has(anchor); repeat += 1) anchor = `${slug}-${repeat}`;
    anchors.add(anchor);
  }
  return anchors;
}

/** Parses the start page's table of contents: each `## Group` section with items of the form `- [Title](target)`. */
export function contentsOf(startPage: string): { text: string; items: { text: string; link: string }[] }[] {
  return [...startPage.matchAll(/^## (.+)((?:\n(?!## ).*)*)/gm)]
    .map(([, text = '', body = '']) => ({
      text,
      items: [...body.matchAll(/^- \[(.+?)\]\((.+?)\)/gm)].map(([, title = '', link = '']) => ({
        text: title.replaceAll('`', ''),
        link,
      })),
    }))
    .filter(({ items }) => items.length > 0);
}

/**
 * Returns an error message for each broken link, broken anchor, and page in docs/ that the start page does not list.
 */
export function findLinkErrors({ files, read }: Repository): string[] {
  const errors: string[] = [];
  const items = contentsOf(read(START_PAGE)).flatMap((group) => group.items);
  const listed = new Set([START_PAGE, ...items.map(({ link }) => resolveLink(START_PAGE, link).path)]);
  for (const page of files.filter((file) => file.endsWith('.md'))) {
    if (page.startsWith('docs/') && !listed.has(page)) errors.push(`${page}: add this page to a list in ${START_PAGE}`);
    for (const [, address] of read(page).matchAll(CODE_OR_ADDRESS)) {
      if (address === undefined) continue;
      const { path, anchor } = resolveLink(page, address);
      if (!files.some((file) => file === path || file.startsWith(`${path}/`)))
        errors.push(`${page}: link target not found: ${address}`);
      else if (anchor !== '' && !(path.endsWith('.md') && anchorsOf(read(path)).has(anchor)))
        errors.push(`${page}: heading not found: ${address}`);
    }
  }
  return errors;
}
