// Checks that the simulations quoted in the manual match the simulator's output.
import { mkdtempDisposable, readFile, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { traceKinds } from '../src/trace.ts';
import { cli } from './support/run-cli.ts';

const read = (path: string): Promise<string> => readFile(new URL(`../../../${path}`, import.meta.url), 'utf8');
const harnessPage = await read('docs/load-harness.md');
const internalsPage = await read('docs/harness-internals.md');
const [example = ''] = /(?<=```toml\n).*?(?=```)/s.exec(harnessPage) ?? [];
const TIMEOUT = { timeout: 600_000 };
/** The output for each scenario text, because the rows with and without Quarry quote the same simulation. */
const outputs = new Map<string, Promise<string>>();

async function simulateText(toml: string): Promise<string> {
  await using directory = await mkdtempDisposable(join(tmpdir(), 'simulate-'));
  const file = join(directory.path, 'my-cloud.toml');
  await writeFile(file, toml);
  const { code, out, err } = await cli(['--scenario', file]);
  expect(code, out + err).toBe(0);
  return out;
}

/** Applies a change such as `hosts.cores = 4`, which adds a key to a table, or `state = "unread"`, which replaces one. */
function applyChange(toml: string, change: string): string {
  const [, table, key = '', value = ''] = /^(?:(\w+)\.)?(\w+) = (.*)$/.exec(change) ?? [];
  if (table === undefined) return toml.replace(new RegExp(`^${key} = .*$`, 'm'), `${key} = ${value}`);
  return toml.replace(new RegExp(`^\\[+${table}\\]+.*\\n`, 'm'), `$&${key} = ${value}\n`);
}

/** Returns the cells of each row of the table that has a "Change" column. */
function alternativesIn(page: string): string[][] {
  const [table = ''] = /^\|[^|]*\| Change \|.*?\n\n/ms.exec(page) ?? [];
  const rows = table.trim().split('\n').slice(2);
  expect(rows.length).toBeGreaterThan(3);
  return rows.map((row) =>
    row
      .split('|')
      .slice(1, -1)
      .map((cell) => cell.trim()),
  );
}

test('the example in docs/load-harness.md prints the output shown there', TIMEOUT, async () => {
  expect(harnessPage).toContain(await simulateText(example));
});

describe.each([
  ['docs/load-harness.md', harnessPage, example],
  ['docs/sizing.md', await read('docs/sizing.md'), await read('packages/scenario/scenarios/example-cloud.toml')],
])('the table in %s', (_name, page, toml) => {
  test.for(alternativesIn(page))('quotes the simulation of "%s"', TIMEOUT, async ([label, changes = '', ...cells]) => {
    const [time = '', bytes = '', bottleneck = ''] = cells.map((cell) => RegExp.escape(cell));
    const changed = (changes.match(/(?<=`)\w[^`]*(?=`)/g) ?? []).reduce(applyChange, toml);
    const out = await outputs.getOrInsertComputed(changed, simulateText);
    const isBaseline = label === 'Without Quarry';
    const column = (cell: string): string => (isBaseline ? ` +${cell}  ` : `.*  ${cell}$`);
    expect(out).toMatch(new RegExp(`^Completion time${column(time)}`, 'm'));
    expect(out).toMatch(new RegExp(`^Read from the Glance store${column(bytes)}`, 'm'));
    expect(out).toMatch(new RegExp(`^Bottleneck ${isBaseline ? 'without' : 'with'} Quarry: ${bottleneck}`, 'mi'));
  });
});

test('the manual documents only fields that --json prints, starting with the stable ones', async () => {
  const { out } = await cli(['--scenario', 'small-image', '--hosts', '2', '--json']);
  const fields = Object.keys(JSON.parse(out) as object);
  const fieldsIn = (page: string): string[] => {
    const [table = ''] = /^\| Field \|.*?\n\n/ms.exec(page) ?? [];
    return table.match(/(?<=^\| (?:`\w+`, )?`)\w+/gm) ?? [];
  };
  const stable = fieldsIn(harnessPage);
  expect(stable.at(-1)).toBe('withoutQuarry');
  expect(fields.slice(0, stable.length)).toEqual(stable);
  expect(fields).toEqual(expect.arrayContaining(['ratio', ...fieldsIn(internalsPage)]));
});

test('docs/harness-internals.md documents every kind of trace lane', () => {
  for (const kind of traceKinds) expect(internalsPage).toContain(`\`${kind}\``);
});
