// `npm run check` also runs these tests.
import { resolve } from 'node:path';
import { expect, test } from 'vitest';
import { anchorsOf, findLinkErrors, openRepository, type Repository, START_PAGE } from '../tools/site/links.ts';
import { sitePages } from '../tools/site/site-pages.ts';

function repositoryOf(texts: Readonly<Record<string, string>>): Repository {
  return { files: Object.keys(texts), read: (file) => texts[file] ?? '' };
}

test('every link points to an existing file and heading, and the start page lists every page of the manual', () => {
  expect(findLinkErrors(openRepository(resolve(import.meta.dirname, '..')))).toEqual([]);
});

test('detects dead links, dead anchors and pages that the start page does not list', () => {
  const repository = repositoryOf({
    [START_PAGE]: '## Start\n[a](install.md#yes) [`b`](gone.md) [c](#no) `[d](code)` [e](../docs/)\n\n[f]: lost.md',
    'docs/install.md': '# Yes',
  });
  expect(findLinkErrors(repository)).toEqual([
    'docs/README.md: link target not found: gone.md',
    'docs/README.md: heading not found: #no',
    'docs/README.md: link target not found: lost.md',
    'docs/install.md: add this page to a list in docs/README.md',
  ]);
});

test('generates the same heading anchors as GitHub', () => {
  const text = "# 1. Nova's `_base`\n## `gc --all`\n```sh\n# comment\n```\n## [Why](a.md)?\n## Why";
  expect([...anchorsOf(text)]).toEqual(['1-novas-_base', 'gc---all', 'why', 'why-1']);
});

test('the site has a page for every linked directory and source file', () => {
  const repository = repositoryOf({ [START_PAGE]: '[a](../.ci) ![b](b.svg)', '.ci/run': 'list[0](x)', other: '' });
  const { pages, images } = sitePages(repository);
  expect(Object.fromEntries(pages)).toEqual({
    'index.md': '[a](/_ci.md) ![b](/docs/b.svg)',
    '_ci.md': expect.stringContaining('(/_ci/run.md)'),
    '_ci/run.md': expect.stringContaining('list[0](x)'),
  });
  expect([...images]).toEqual(['docs/b.svg']);
});
