// Each figure of the README and of the benchmarks comes from `npm run results`.
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { valuesOf } from '../benchmarks/results/results.ts';
import type { Results } from '../benchmarks/results/results.ts';
import { fillTables, pages, TABLE_PATTERN } from '../benchmarks/results/tables.ts';

const read = (file: string): string => readFileSync(join(import.meta.dirname, '..', file), 'utf8');
const setup = { commit: 'abc', machine: 'two cores' };

describe.for(pages)('%s', (page) => {
  test('has the tables of the saved results', () => {
    const results = JSON.parse(read('benchmarks/results/results.json')) as Results;
    expect(read(page)).toBe(fillTables(read(page), results));
  });

  test('has no other figure, except for the memory to plan', () => {
    const prose = read(page)
      .replaceAll(TABLE_PATTERN, '')
      .replaceAll(/\d+ MiB (of memory|for each GiB)/g, '');
    expect(prose.match(/\d[\d.,]* (m?s|[KMG]i?B|%|times)(?!\w)/g)).toBeNull();
  });
});

test.for([
  [setup, ['Measured with commit abc on two cores.']],
  [{ ...setup, commit: 'def' }, ['Measured with commit abc and commit def on two cores.']],
  [{ commit: 'def', machine: 'a Pi' }, ['Measured with commit abc on two cores.', 'Measured with commit def on a Pi.']],
] as const)('a table names the commits and machines of its own parts (%#)', ([other, lines]) => {
  const table = fillTables('<!-- results: memory -->\n<!-- end -->', {
    'idle-host': { ...setup, command: '', values: { pssMiB: 1 } },
    'busy-host': { ...other, command: '', values: { 'quarry.peakRssMiB': 2 } },
    joins: { commit: 'unrelated', machine: 'unrelated', command: '', values: {} },
  });
  expect(table.match(/^Measured .*/gm)).toEqual(lines);
});

describe('a storm', () => {
  const fill = (...contestants: readonly object[]): string => {
    const result = { ...setup, command: '', values: valuesOf({ contestants }) };
    return fillTables('<!-- results: losses -->\nold\n<!-- end -->', { 'four-hosts': result });
  };
  const quarry = { name: 'quarry', makespanSeconds: 48.2 };

  test('puts each contestant into its column', () => {
    expect(fill(quarry, { name: 'aria2', makespanSeconds: 7.26 })).toContain('BitTorrent | 7.3 s | 48 s |');
  });

  test('is no result if a contestant did not run', () => {
    expect(() => fill(quarry, { name: 'aria2', whyNot: 'not installed' })).toThrow('has not measured aria2');
  });
});
