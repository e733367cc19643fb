// Operators read one word for each thing. The words that these have replaced must not come back.
import { globSync, readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { expect, test } from 'vitest';

const root = resolve(import.meta.dirname, '..');

/** The term to use, and what it replaces. "Store" is right for the storage behind Glance, so only phrases are listed. */
const terms: Readonly<Record<string, RegExp>> = {
  cache: /\[store\]|store\.(maxBytes|minFree)|store-size|quarry_?store|\bSTORE_[A-Z]|(disk|index|size) of the store/i,
  'base image': /\b(an|its|the) original\b|\boriginal image/i,
  'raw image': /guest[ -]?view|\b(a|its|no|the) views?\b/i,
  evict: /\b(gives?|gave|giving) way|\bdisplac/i,
};

function findProblems(text: string): string[] {
  return Object.entries(terms).flatMap(([term, retired]) => (retired.test(text) ? [`use "${term}" in: ${text}`] : []));
}

/** String literals of one line and several words, without their placeholders. */
function messagesIn(source: string): string[] {
  const tokens = source.match(/\/\*[^]*?\*\/|\/\/.*|'.*?'|".*?"|`.*?`/g) ?? [];
  return tokens
    .map((token) => token.replaceAll(/\$\{.*?(\}|$)/g, ''))
    .filter((token) => !token.startsWith('/') && token.includes(' '));
}

function problemsIn(patterns: string[], split: (text: string) => string[]): string[] {
  const files = globSync(patterns, { cwd: root });
  expect(files).not.toEqual([]);
  return files.flatMap((file) =>
    split(readFileSync(join(root, file), 'utf8'))
      .flatMap(findProblems)
      .map((problem) => `${file}: ${problem}`),
  );
}

test('a retired word is found in a message, but not in a comment or a name', () => {
  const source = "// 'its original'\nwarn('no guest view', guestView, 'read from the store');";
  expect(messagesIn(source).flatMap(findProblems)).toEqual([`use "raw image" in: 'no guest view'`]);
});

test('the manual, the dashboard, the alerts, the units and the examples have no retired word', () => {
  const patterns = ['docs/**/*.md', 'deploy/{grafana,prometheus,systemd,examples}/*.*', 'deploy/*.toml'];
  expect(problemsIn(patterns, (text) => text.split('\n'))).toEqual([]);
});

test('messages have no retired word', () => {
  expect(problemsIn(['packages/*/src/**/*.{ts,tsx}'], messagesIn)).toEqual([]);
});
