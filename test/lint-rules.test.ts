// Tests which code `npm run check` rejects in package sources, using the real linter and its real configuration.
import { spawnSync } from 'node:child_process';
import { cp, mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { basename, join, resolve } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';

const root = resolve(import.meta.dirname, '..');
const ONE_ASSIGNMENT = 'quarry(one-assignment)';
const SILENT_ERROR = 'quarry(no-silent-error)';

/** Each case is written to the file `INDEX.ts`, and is paired with the rule that must reject it, if any. */
const cases: readonly (readonly [source: string, rule: string | undefined])[] = [
  ["import type { B } from './1.ts'; export type A = B[];", 'import(no-cycle)'],
  ["import type { A } from './0.ts'; export interface B { a: A }", 'import(no-cycle)'],
  ['export const [a, b] = [1, 2] as const;', ONE_ASSIGNMENT],
  ['[a, b] = [b, c];', ONE_ASSIGNMENT],
  ['a = b = 0;', ONE_ASSIGNMENT],
  ['[a, b] = [b, a];', undefined],
  ['export const [a, b] = await Promise.all([x, y]);', undefined],
  ['export const a = b ? 1 : c ? 2 : 3;', 'eslint(no-nested-ternary)'],
  ['export const f = () => void (a || work());', 'quarry(no-hidden-if)'],
  ["set[a ? 'add' : 'delete'](b);", 'quarry(no-hidden-if)'],
  ['export const f = () => (work(), true);', 'quarry(no-hidden-statement)'],
  ['if ((a += 1) > b) work();', 'quarry(no-hidden-statement)'],
  ['for (const end = a + b; a < end; a += 1) work();', 'quarry(no-hidden-statement)'],
  ['if (a < (b ?? -Infinity)) work();', 'quarry(no-hidden-case)'],
  ['if (a?.isOpen !== false) work();', 'quarry(no-hidden-case)'],
  ['if (a < (b ?? 0)) work();', undefined],
  ['/** Its name. */ export const a = 1;', 'quarry(named-subject)'],
  ['/** Items of the list. */ export const a = 1;', undefined],
  ['try { work(); } catch {}', SILENT_ERROR],
  ['export function f() { try { return work(); } catch { return []; } }', SILENT_ERROR],
  ['work().catch(() => undefined);', SILENT_ERROR],
  ['work().then(use, () => {});', SILENT_ERROR],
  ['work().catch(noop);', SILENT_ERROR],
  ["socket.on('error', () => {});", SILENT_ERROR],
  ['work().catch(() => {}); // the caller gets the error', undefined],
  ['work().catch(ignoreMissing);', undefined],
];

let directory: string;
let found: readonly { readonly filename: string; readonly code: string }[];

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), 'quarry-lint-'));
  const sources = join(directory, 'packages/any/src');
  await mkdir(sources, { recursive: true });
  for (const file of ['package.json', '.oxlintrc.json', 'tools/lint-rules.ts'])
    await cp(join(root, file), join(directory, file));
  for (const [number, [source]] of cases.entries()) await writeFile(join(sources, `${number}.ts`), source);
  const args = [join(root, 'node_modules/.bin/oxlint'), '--format', 'json', 'packages'];
  found = JSON.parse(spawnSync(process.execPath, args, { cwd: directory, encoding: 'utf8' }).stdout).diagnostics;
});
afterAll(() => rm(directory, { recursive: true }));

test.for(cases.map(([source, rule], number) => ({ source, rule, number })))(
  'the linter reports $rule for $source',
  ({ rule, number }) => {
    const rules = found.filter(({ filename }) => basename(filename) === `${number}.ts`).map(({ code }) => code);
    expect(rules).toEqual(rule === undefined ? [] : [rule]);
  },
);
