// Ensures that every published measurement stands on the benchmarks page, with its command and hardware.
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { commandOf, partNames } from '../benchmarks/results/parts.ts';
import { valuesOf } from '../benchmarks/results/results.ts';
import type { Results } from '../benchmarks/results/results.ts';
import { fillTables, pages, TABLE_PATTERN } from '../benchmarks/results/tables.ts';

const read = (file: string): string => readFileSync(join(import.meta.dirname, '..', file), 'utf8');
const saved = JSON.parse(read('benchmarks/results/results.json')) as Results;
const setup = { commit: 'abc', machine: 'two cores' };
/** Matches a hand-written table row that ends with its command and hardware. */
const SOURCED_ROW = /^\|.*\| `npm run [^`]+` \| \d+ cores [^|]+\|$/gm;

describe.for(pages)('%s', (page) => {
  test("the page's tables match the saved results", () => {
    expect(read(page)).toBe(fillTables(read(page), saved));
  });
});

// The manual also quotes sample output and simulations, so this rule covers only the READMEs.
describe.for(pages.filter((page) => page.endsWith('README.md')))('%s', (page) => {
  test('the page quotes no measurements without a command, except for memory requirements', () => {
    const prose = read(page)
      .replaceAll(TABLE_PATTERN, '')
      .replaceAll(SOURCED_ROW, '')
      .replaceAll(/\d+ MiB (of memory|for each GiB)/g, '');
    expect(prose.match(/\d[\d.,]* (m?s|[KMG]i?B|%|times)(?!\w)/g)).toBeNull();
  });
});

test('every result in the README also stands on the benchmarks page', () => {
  const cellsOf = (page: string): string[] =>
    (read(page).match(TABLE_PATTERN) ?? [])
      .flatMap((table) => table.split('\n'))
      .flatMap((row) => row.split(/[|→]/).slice(2))
      .map((cell) => cell.trim())
      .filter((cell) => /^\d/.test(cell));
  expect(cellsOf('README.md').length).toBeGreaterThan(5);
  expect([...new Set(cellsOf('README.md')).difference(new Set(cellsOf('benchmarks/README.md')))]).toEqual([]);
});

test.for(partNames)("part %s was measured with today's command, and a table shows its result", (name) => {
  expect(saved[name]?.command).toBe(commandOf(name));
  const marked = { ...saved, [name]: { ...saved[name], machine: 'a marked machine' } };
  expect(pages.some((page) => fillTables(read(page), marked).includes('a marked machine'))).toBe(true);
});

test.for([...pages, 'test/cloud/README.md', 'test/vm/README.md'])('%s lists no commits of past runs', (page) => {
  expect(read(page).match(/\bcommits? [\da-f]{7,}\b/g)).toBeNull();
});

test.for([
  [{ ...setup, commit: 'def' }, ['Measured on two cores.']],
  [{ ...setup, machine: 'a Pi' }, ['Measured on two cores.', 'Measured on a Pi.']],
] as const)('a table cites only the machines of the results that it uses (%#)', ([other, lines]) => {
  const table = fillTables('<!-- results: memory -->\n<!-- end -->', {
    'idle-host': { ...setup, command: '', values: { pssMiB: 1 } },
    'busy-host': { ...other, command: '', values: { 'quarry.peakRssMiB': 2 } },
    joins: { commit: 'unrelated', machine: 'unrelated', command: '', values: {} },
  });
  expect(table.match(/^Measured .*/gm)).toEqual(lines);
});

describe('load test result tables', () => {
  const fill = (...contestants: readonly object[]): string => {
    const result = { ...setup, command: '', values: valuesOf({ contestants }) };
    return fillTables('<!-- results: losses -->\nold\n<!-- end -->', { 'twenty-hosts': result });
  };
  const quarry = { name: 'quarry', makespanSeconds: 48.2 };

  test("puts each tool's result in its own column", () => {
    expect(fill(quarry, { name: 'aria2', makespanSeconds: 7.26 })).toContain('BitTorrent | 7.3 s | 48 s |');
  });

  test('rejects a result in which one of the compared tools did not run', () => {
    expect(() => fill(quarry, { name: 'aria2', whyNot: 'not installed' })).toThrow('has not measured aria2');
  });
});
