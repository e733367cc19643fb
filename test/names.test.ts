// Names are the usual technical terms. These private words were once in use, and must not come back.
import { globSync, readFileSync } from 'node:fs';
import { basename, join, resolve } from 'node:path';
import { expect, test } from 'vitest';

const root = resolve(import.meta.dirname, '..');

/** The term to use, and the words that it replaces. */
const terms: Readonly<Record<string, string>> = {
  request: 'ask asks asked asking asker askers',
  'stream, assignment or writing': 'flight gift landing',
  'update or notify': 'news tell told',
  'available, interested peer or zone peer': 'shown shower wanter mate',
  'local or remote': 'near far',
  'origin or fallback': 'resort rescue',
  'reference, quota, reservation or lock': 'claim claims',
  'pin, protect, reserve or buffer': 'hold held steer',
  'file handle or pin': 'lend lent loan loans borrow borrowed',
  'finish or encrypt': 'seal sealed',
  'service, table or pool': 'keeper book bank stock',
  'tombstone or proof': 'withdraw withdrawn withdrawal gone voucher',
  'AbortOptions or timeout': 'waiting patience',
  'prioritise, extend or validate': 'hurry hurried excuse judge judgement',
  'message or description': 'says',
};

/** Standard terms that contain such a word. */
const exceptions = /single.?flight|in.?flight/gi;

function findProblems(name: string): string[] {
  const words = name.replace(exceptions, '-').match(/[A-Z]?[a-z]+|[A-Z]+(?![a-z])/g) ?? [];
  return words.flatMap((word) =>
    Object.entries(terms)
      .filter(([, retired]) => retired.split(' ').includes(word.toLowerCase()))
      .map(([term]) => `${name}: use ${term} instead of "${word}"`),
  );
}

function exportedNames(source: string): string[] {
  const declarations = source.matchAll(/^export (?:async |abstract |declare )*[a-z]+\*? (\w+)/gm);
  return [...declarations].map(([, name = '']) => name);
}

test.for([
  ['export async function askGlance() {}', 1],
  ['export const MAX_HOLD_BYTES = 1;', 1],
  ['export interface ClaimBook {}', 2],
  ['export function createSingleFlight() {}', 0],
  ['export type ReleaseTask = string;', 0],
] as const)('the check of %s finds %i', ([source, count]) => {
  expect(exportedNames(source).flatMap(findProblems)).toHaveLength(count);
});

test('source files and their exports have no retired word in their names', () => {
  const files = globSync('packages/*/src/**/*.{ts,tsx}', { cwd: root });
  const names = files.flatMap((file) => [basename(file), ...exportedNames(readFileSync(join(root, file), 'utf8'))]);
  expect(names.length).toBeGreaterThan(2 * files.length);
  expect(names.flatMap(findProblems)).toEqual([]);
});
