// A short version of the month test (`npm run storm -- month`). Its four shelve/unshelve cycles include every kind of
// event.
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { runQuarry } from '@quarry/rig';
import type { MonthResult, Row } from '@quarry/storm';
import { expect, onTestFinished, test } from 'vitest';

test('the latest snapshots are ready after several shelve/unshelve cycles, even with full caches', {
  timeout: 900_000,
}, async () => {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-month-test-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const json = join(directory, 'month.json');
  const report = join(directory, 'month.html');
  const script = resolve(import.meta.dirname, '../../packages/storm/src/main.ts');
  const args = ['month', '--days', '4', '--hosts', '4', '--json', json, '--report', report];
  const { code, out, err } = await runQuarry(args, { script });
  expect(code, err + out).toBe(0);
  const { rows, days } = JSON.parse(await readFile(json, 'utf8')) as MonthResult & { readonly rows: readonly Row[] };
  expect(rows.map(({ isMet }) => isMet)).toEqual(Array(7).fill(true));
  const baseStates = days.flatMap(({ unshelves }) => unshelves.flatMap(({ borrowedFrom }) => borrowedFrom ?? []));
  expect(new Set(baseStates)).toEqual(new Set(['available', 'deleted', 'unshared']));
  const shelves = days.flatMap(({ goldenShelves }) => goldenShelves);
  expect(
    shelves.some(({ isAllowed }) => !isAllowed),
    'an instance must be shelved without access',
  ).toBe(true);
  expect(out, 'every cache must fill up').not.toContain('NEVER');
  expect((await readFile(report, 'utf8')).match(/<rect /g)).toHaveLength(2 * 4);
});
