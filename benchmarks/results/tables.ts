// Renders the saved benchmark results as the Markdown tables in the READMEs.
import { formatBytes } from '@quarry/runtime';
import { partNames } from './parts.ts';
import type { PartName } from './parts.ts';
import type { Results } from './results.ts';

export const pages: readonly string[] = ['README.md', 'benchmarks/README.md'];
/** Matches a generated table, which is enclosed in `<!-- results: NAME -->` and `<!-- end -->`. */
export const TABLE_PATTERN = /<!-- results: (\S+) -->\n.*?<!-- end -->/gs;

type Cells = readonly string[];
type ValueOf = (key: string) => number;
type Row = readonly [label: string, parts: PartName | readonly PartName[], cellsOf: (value: ValueOf) => Cells];
type Table = (results: Results) => string;

const seconds = (value: number): string => `${value.toFixed(value < 20 ? 1 : 0)} s`;
const mebibytes = (value: number): string => `${value.toFixed(0)} MiB`;
const ratio = (value: number): string => value.toFixed(2);

/** Formats one load test metric as two cells: the baseline tool's value, then Quarry's. */
const versus = (other: string, key: string, format: (value: number) => string) => (value: ValueOf) =>
  [other, 'quarry'].map((name) => format(value(`${name}.${key}`)));
const times =
  (...keys: readonly string[]) =>
  (value: ValueOf) =>
    keys.map((key) => seconds(value(key)));
const monthBytes = (days: 'first' | 'later') => (value: ValueOf) =>
  [`${days}AloneBytes`, `${days}StoreBytes`].map((key) => formatBytes(value(key)));

const unshelveAt = (changedMiB: number) =>
  times(`off.${changedMiB}.unshelve`, `copy.${changedMiB}.unshelve`, 'volume.unshelve');

const gains = tableOf(
  ['', 'Nova alone', 'with Quarry', 'a Cinder volume'],
  ['**One unshelve:** image of 2 GiB, 128 MiB changed', ['unshelve', 'clone'], unshelveAt(128)],
  ['… the same image, 2 GiB changed', ['unshelve', 'clone'], unshelveAt(2048)],
  [
    '**Bytes from the store** while 25 hosts unshelve 300 snapshots of 10 MiB',
    'mission',
    (value) => [...versus('direct', 'originBytes', formatBytes)(value), '–'],
  ],
  [
    '**The slowest `image list`** during 6 unshelves of 32 MiB, if Glance has 3 workers',
    'busy-glance',
    (value) => [...times('off.listing', 'prepared.listing')(value), '–'],
  ],
);

const losses = tableOf(
  ['if', 'without Quarry', 'with Quarry'],
  ['you shelve an instance with 2 GiB of changes', 'unshelve', times('off.2048.shelve', 'prepared.2048.shelve')],
  [
    'your store is as fast as all hosts together: 4 hosts download 512 MiB',
    'fast-store',
    versus('direct', 'makespanSeconds', seconds),
  ],
  [
    'snapshots share nothing, and no host has kept them: bytes from the store',
    'unrelated',
    versus('direct', 'originBytes', formatBytes),
  ],
  [
    '4 hosts need one image of 1 GiB, CPU time is scarce, and you can use BitTorrent',
    'four-hosts',
    versus('aria2', 'makespanSeconds', seconds),
  ],
);

function unshelveRows(changedMiB: number): readonly Row[] {
  const shelveAndUnshelve = (way: string) => times(`${way}.${changedMiB}.shelve`, `${way}.${changedMiB}.unshelve`);
  return [
    [`**${mebibytes(changedMiB)} changed:** Nova alone`, 'unshelve', shelveAndUnshelve('off')],
    ['Quarry, with a copy on XFS', 'clone', (value) => ['', seconds(value(`copy.${changedMiB}.unshelve`))]],
    ['… with a copy on ext4', 'unshelve', shelveAndUnshelve('prepared')],
    ['… on ext4, and the host lacks the base image', 'unshelve', shelveAndUnshelve('lacking')],
  ];
}

const unshelves = tableOf(
  ['base image of 2 GiB, flavor of 20 GiB', 'shelve', 'unshelve'],
  ...[128, 2048].flatMap(unshelveRows),
  ['**an instance on a volume**', 'clone', (value) => ['', seconds(value('volume.unshelve'))]],
);

const month = tableOf(
  ['bytes from the store', 'Nova alone', 'with Quarry'],
  ['on the first day, when Quarry copies the existing snapshots', 'month', monthBytes('first')],
  ['on days 2 to 30', 'month', monthBytes('later')],
);

const boot = tableOf(
  ['at 100 Mbit/s', 'Nova alone', 'with a lazy file'],
  ['from the request to the login of Debian, with 1.4 GiB of data', 'boot', times('off.login', 'lazy.login')],
);

function stormRow(label: string, part: PartName, other: 'direct' | 'aria2'): Row {
  const columns = [
    versus(other, 'makespanSeconds', seconds),
    versus(other, 'originBytes', formatBytes),
    versus(other, 'cpuSecondsPerGb', (cpu) => cpu.toFixed(1)),
  ];
  const cellsOf = (value: ValueOf): Cells => [
    other === 'direct' ? 'Glance' : other,
    ...columns.map((column) => column(value).join(' → ')),
    `${value('quarry.cpuIdlePercent').toFixed(0)} %`,
  ];
  return [label, part, cellsOf];
}

const storms = tableOf(
  ['storm', 'against', 'time', 'from the store', 'CPU seconds per GB', 'idle'],
  stormRow('300 unshelves that begin within 4 minutes, 25 hosts, 20 Mbit/s', 'mission', 'direct'),
  stormRow('snapshots that only the store has, 4 hosts, 1 Gbit/s', 'distinct', 'direct'),
  stormRow('… that share nothing, 8 hosts, 20 Mbit/s', 'unrelated', 'direct'),
  stormRow('one image, a fast store, 4 hosts, 1 Gbit/s', 'fast-store', 'direct'),
  stormRow('one image, 4 hosts, 1 Gbit/s', 'four-hosts', 'aria2'),
  stormRow('one image, 20 hosts, 100 Mbit/s', 'twenty-hosts', 'aria2'),
  stormRow('one image, 8 hosts, 20 Mbit/s', 'slow-links', 'aria2'),
);

const simulated = (value: ValueOf): Cells => [
  String(value('nodes')),
  ratio(value('ratio')),
  ratio(value('originAmplification')),
];

const simulations = tableOf(
  ['simulated', 'hosts', 'time ÷ shortest possible time', 'copies from the store'],
  ['one image', 'simulated-image', simulated],
  ['a snapshot for each host', 'simulated-snapshots', simulated],
  ['racks with slow uplinks', 'simulated-racks', simulated],
  ['some hosts lie', 'simulated-liars', simulated],
  ['the seeder dies', 'simulated-seeder-dies', simulated],
);

const tracker = tableOf(
  ['1,000 scripted hosts over libp2p', ''],
  ['time until all have joined a seeder', 'joins', times('seconds')],
  ['messages per second while all download', 'tracker', (value) => [value('messagesPerSecond').toLocaleString('en')]],
  ['… cores of the tracker', 'tracker', (value) => [ratio(value('trackerCores'))]],
  ['… its memory', 'tracker', (value) => [mebibytes(value('trackerRssMiB'))]],
  ['… time ÷ shortest possible time', 'tracker', (value) => [ratio(value('timeOverBound'))]],
);

const memory = tableOf(
  ['', 'memory'],
  ['an idle node (PSS)', 'idle-host', (value) => [mebibytes(value('pssMiB'))]],
  ['node and writer, 20 prepared disks at once', 'busy-host', (value) => [mebibytes(value('quarry.peakRssMiB'))]],
);

const commands: Table = (results) => {
  const rows = partNames.flatMap((name) => {
    const result = results[name];
    return result ? [[name, `\`${result.command}\``, result.commit]] : [];
  });
  return markdownOf(['part', 'command', 'commit'], rows);
};

const tables = new Map(
  Object.entries({ gains, losses, unshelves, boot, month, storms, simulations, tracker, memory, commands }),
);

/**
 * Returns the page with its result tables regenerated.
 * @throws Error if the page refers to an unknown table, or a result is missing a value
 */
export function fillTables(page: string, results: Results): string {
  return page.replaceAll(TABLE_PATTERN, (_, name: string) => {
    const table = tables.get(name);
    if (!table) throw new Error(`there is no table "${name}"`);
    return `<!-- results: ${name} -->\n${table(results)}\n<!-- end -->`;
  });
}

function tableOf(headings: Cells, ...rows: readonly Row[]): Table {
  const fillRow = ([label, parts, cellsOf]: Row, results: Results): Cells => {
    const names = [parts].flat();
    if (names.some((name) => !results[name])) return [label, 'not measured'];
    const values = Object.fromEntries(names.flatMap((name) => Object.entries(results[name]?.values ?? {})));
    const valueOf: ValueOf = (key) => {
      if (values[key] === undefined) throw new Error(`the part "${names.join('" or "')}" has not measured ${key}`);
      return values[key];
    };
    return [label, ...cellsOf(valueOf)];
  };
  return (results) => {
    const filled = rows.map((row) => fillRow(row, results));
    return [markdownOf(headings, filled), '', ...setupsOf(rows, results)].join('\n');
  };
}

/** Returns one line for each machine on which some of the rows were measured, listing the commits. */
function setupsOf(rows: readonly Row[], results: Results): readonly string[] {
  const measured = rows.flatMap(([, parts]) => parts).flatMap((name) => results[name] ?? []);
  return [...Map.groupBy(measured, ({ machine }) => machine)].map(([machine, ofMachine]) => {
    const commits = new Set(ofMachine.map(({ commit }) => `commit ${commit}`));
    return `Measured with ${[...commits].join(' and ')} on ${machine}.`;
  });
}

function markdownOf(headings: Cells, rows: readonly Cells[]): string {
  const lineOf = (cells: Cells): string => `| ${cells.join(' | ')} |`;
  return [lineOf(headings), `${'|---'.repeat(headings.length)}|`, ...rows.map(lineOf)].join('\n');
}
