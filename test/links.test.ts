// `npm run check` also runs these tests.
import { resolve } from 'node:path';
import { expect, test } from 'vitest';
import { anchorsOf, findLinkErrors, openRepository, type Repository, START_PAGE } from '../tools/site/links.ts';
import { sitePages } from '../tools/site/site-pages.ts';

function repositoryOf(texts: Readonly<Record<string, string>>): Repository {
  return { files: Object.keys(texts), read: (file) => texts[file] ?? '' };
}

test('every link leads to a file and its heading, and the start page lists the whole manual', () => {
  expect(findLinkErrors(openRepository(resolve(import.meta.dirname, '..')))).toEqual([]);
});

test('a dead link, a dead anchor and a page outside the lists are found', () => {
  const repository = repositoryOf({
    [START_PAGE]: '## Start\n[a](install.md#yes) [`b`](gone.md) [c](#no) `[d](code)` [e](../docs/)\n\n[f]: lost.md',
    'docs/install.md': '# Yes',
  });
  expect(findLinkErrors(repository)).toEqual([
    'docs/README.md: there is no file gone.md',
    'docs/README.md: there is no heading #no',
    'docs/README.md: there is no file lost.md',
    'docs/install.md: add this page to a list in docs/README.md',
  ]);
});

test('anchors are those of GitHub', () => {
  const text = "# 1. Nova's `_base`\n## `gc --all`\n```sh\n# comment\n```\n## [Why](a.md)?\n## Why";
  expect([...anchorsOf(text)]).toEqual(['1-novas-_base', 'gc---all', 'why', 'why-1']);
});

test('the site has a page for each directory and source file that a link reaches', () => {
  const repository = repositoryOf({ [START_PAGE]: '[a](../.ci) ![b](b.svg)', '.ci/run': 'list[0](x)', other: '' });
  const { pages, images } = sitePages(repository);
  expect(Object.fromEntries(pages)).toEqual({
    'index.md': '[a](/_ci.md) ![b](/docs/b.svg)',
    '_ci.md': expect.stringContaining('(/_ci/run.md)'),
    '_ci/run.md': expect.stringContaining('list[0](x)'),
  });
  expect([...images]).toEqual(['docs/b.svg']);
});
