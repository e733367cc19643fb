// Renders the saved benchmark results as the Markdown tables in the READMEs.
import { formatBytes } from '@quarry/runtime';
import { partNames } from './parts.ts';
import type { PartName } from './parts.ts';
import type { Results } from './results.ts';

export const pages: readonly string[] = ['README.md', 'benchmarks/README.md', 'docs/load-harness.md'];
/** Matches a generated table, which is enclosed in `<!-- results: NAME -->` and `<!-- end -->`. */
export const TABLE_PATTERN = /<!-- results: (\S+) -->\n.*?<!-- end -->/gs;

type Cells = readonly string[];
type ValueOf = (key: string) => number;
type Row = readonly [label: string, parts: PartName | readonly PartName[], cellsOf: (value: ValueOf) => Cells];
type Table = (results: Results) => string;

const seconds = (value: number): string => `${value.toFixed(value < 20 ? 1 : 0)} s`;
const mebibytes = (value: number): string => `${value.toFixed(0)} MiB`;
const ratio = (value: number): string => `${value.toFixed(2)}x`;

/** Formats one load test metric as two cells: the baseline tool's value, then Quarry's. */
const versus = (other: string, key: string, format: (value: number) => string) => (value: ValueOf) =>
  [other, 'quarry'].map((name) => format(value(`${name}.${key}`)));
const times =
  (...keys: readonly string[]) =>
  (value: ValueOf) =>
    keys.map((key) => seconds(value(key)));
const bytes =
  (...keys: readonly string[]) =>
  (value: ValueOf) =>
    keys.map((key) => formatBytes(value(key)));
/** Formats a median time, followed by the range of all runs. */
function timeRange(value: ValueOf, key: string): string {
  const format = (name: string): string => value(name).toFixed(value(key) < 1 ? 2 : 1);
  return `${format(key)} s (${format(`${key}.min`)} to ${format(`${key}.max`)})`;
}

const monthBytes = (days: 'first' | 'later') => bytes(`${days}AloneBytes`, `${days}StoreBytes`);

const unshelveAt = (changedMiB: number) => (value: ValueOf) => [
  seconds(value(`stock.${changedMiB}.unshelve`)),
  timeRange(value, `public.${changedMiB}.unshelve`),
  timeRange(value, 'volume.unshelve'),
];

const gains = tableOf(
  ['', 'Without Quarry', 'With Quarry', 'Boot from volume, for comparison'],
  ['**Time to unshelve one instance** (2 GiB image, 128 MiB changed by the guest)', 'clone', unshelveAt(128)],
  ['**Time to unshelve one instance** (2 GiB image, 2 GiB changed by the guest)', 'clone', unshelveAt(2048)],
  [
    '**Data needed per instance** of a private golden image that the host has cached (2 GiB image, 128 MiB changed)',
    'clone',
    (value) => [...bytes('private.128.snapshotBytes', 'private.128.replicaBytes')(value), '–'],
  ],
  [
    '**Traffic on the link of the Glance store** while 25 hosts unshelve 300 snapshots of 10 MiB each',
    'reference-cloud',
    (value) => [...versus('direct', 'originBytes', formatBytes)(value), '–'],
  ],
  [
    '**Slowest `image list` response** during 6 unshelves of 32 MiB each (Glance with 3 workers)',
    'busy-glance',
    (value) => [...times('off.listing', 'prepared.listing')(value), '–'],
  ],
);

const shelveRow: Row = [
  'Time to shelve an instance with 2 GiB of changed blocks, when Nova, Glance and Quarry share two cores',
  'shelve',
  (value) => ['off.shelve', 'prepared.shelve'].map((key) => timeRange(value, key)),
];

const shelves = tableOf(['ext4, 2 GiB base image', 'Without Quarry', 'With Quarry'], shelveRow);

const losses = tableOf(
  ['Case', 'Without Quarry', 'With Quarry'],
  shelveRow,
  [
    'Time for Nova to download an uncached 1 GiB image from a fast Glance store',
    'fast-store',
    (value) => ['off.download', 'unseeded.download'].map((key) => timeRange(value, key)),
  ],
  [
    'Time for 20 hosts that share two cores to download a 128 MiB image, compared with BitTorrent',
    'twenty-hosts',
    versus('aria2', 'makespanSeconds', seconds),
  ],
);

const unshelves = tableOf(
  [
    'Unshelve time on ext4, 2 GiB base image',
    'Without Quarry',
    'Host has a replica',
    'Host has neither a replica nor the base image',
  ],
  ...[128, 2048].map(
    (changedMiB): Row => [
      `${mebibytes(changedMiB)} changed by the guest`,
      'unshelve',
      times(...['off', 'prepared', 'lacking'].map((way) => `${way}.${changedMiB}.unshelve`)),
    ],
  ),
);

function replicaRow(label: string, name: string): Row {
  const cellsOf = (value: ValueOf): Cells => [
    timeRange(value, `${name}.unshelve`),
    timeRange(value, `${name}.prepare`),
    ratio(value(`${name}.unshelve`) / value('volume.unshelve')),
    ...bytes(`${name}.snapshotBytes`, `${name}.replicaBytes`)(value),
  ];
  return [label, 'clone', cellsOf];
}

function stockRow(changedMiB: number): Row {
  const key = `stock.${changedMiB}.unshelve`;
  const cellsOf = (value: ValueOf): Cells => [
    seconds(value(key)),
    '–',
    ratio(value(key) / value('volume.unshelve')),
    '–',
    '–',
  ];
  return [`**For comparison:** stock Nova, ${mebibytes(changedMiB)} changed`, 'clone', cellsOf];
}

const replicas = tableOf(
  ['XFS, 2 GiB base image', 'Unshelve time', "Quarry's share", 'Time vs. a volume', 'Snapshot size', 'Replica size'],
  replicaRow('Public image, 128 MiB changed', 'public.128'),
  replicaRow('Public image, 2048 MiB changed', 'public.2048'),
  replicaRow('Private golden image, 128 MiB changed', 'private.128'),
  ...[128, 2048].map(stockRow),
  ['**For comparison:** Cinder volume', 'clone', (value) => [timeRange(value, 'volume.unshelve'), '–', '–', '–', '–']],
);

const listings = tableOf(
  ['6 unshelves of 32 MiB each, with 3 Glance workers', 'Without Quarry', 'With Quarry'],
  ['Slowest `image list` response', 'busy-glance', times('off.listing', 'prepared.listing')],
);

function downloadRow(label: string, name: string): Row {
  return [label, 'fast-store', (value) => ['download', 'firstByte'].map((key) => timeRange(value, `${name}.${key}`))];
}

const downloads = tableOf(
  ['One host downloads a 1 GiB raw image', 'Total time', 'Time to first byte'],
  ['Without Quarry', 'fast-store', (value) => [timeRange(value, 'off.download'), '–']],
  downloadRow('With Quarry: the seeder has cached the image', 'seeded'),
  downloadRow('With Quarry: nothing has cached it, so it streams from Glance', 'unseeded'),
);

function debianRow(label: string, name: string): Row {
  const columns = ['snapshot', 'quarry', 'quarrySlowLink', 'rsync', 'rsyncCompressed', 'zstd', 'zstdPatch'];
  return [label, 'debian', bytes(...columns.map((column) => `${name}.${column}Bytes`))];
}

const debian = tableOf(
  [
    'Debian 12 snapshot',
    'Size',
    'Quarry',
    'Quarry at 100 Mbit/s',
    '`rsync`',
    '`rsync -z`',
    '`zstd -3`',
    '`zstd --patch-from`',
  ],
  debianRow('With new host keys and a new user', 'first-boot'),
  debianRow('After installing `build-essential` and `git`', 'packages'),
  debianRow('After loading a million rows into PostgreSQL', 'database'),
);

const month = tableOf(
  ['Data read from the Glance store', 'Without Quarry', 'With Quarry'],
  ['Day 1, while Quarry replicates the existing snapshots', 'month', monthBytes('first')],
  ['Days 2 to 30, in total', 'month', monthBytes('later')],
);

const boot = tableOf(
  ['First boot of an image over a 100 Mbit/s link', 'Without Quarry', 'With Quarry (lazy base file)'],
  [
    'Time from the create request to the login prompt (Debian image with 1.4 GiB of data)',
    'boot',
    times('off.login', 'lazy.login'),
  ],
);

function stormRow(label: string, part: PartName, other: 'direct' | 'aria2'): Row {
  const columns = [
    versus(other, 'makespanSeconds', seconds),
    versus(other, 'originBytes', formatBytes),
    versus(other, 'cpuSecondsPerGb', (cpu) => cpu.toFixed(1)),
  ];
  const cellsOf = (value: ValueOf): Cells => [
    other === 'direct' ? 'Glance without Quarry' : 'BitTorrent (aria2)',
    ...columns.map((column) => column(value).join(' → ')),
    `${value('quarry.cpuIdlePercent').toFixed(0)}%`,
  ];
  return [label, part, cellsOf];
}

const storms = tableOf(
  [
    'Load test',
    'Baseline',
    'Total time (baseline → Quarry)',
    "Traffic on the store's link (baseline → Quarry)",
    'CPU seconds per GB (baseline → Quarry)',
    'Idle CPU with Quarry',
  ],
  stormRow('300 unshelves arriving within 4 minutes (25 hosts, 20 Mbit/s links)', 'reference-cloud', 'direct'),
  stormRow('Snapshots of one base image, cached only on the seeder (4 hosts, 1 Gbit/s links)', 'distinct', 'direct'),
  stormRow('24 uncached snapshots (8 hosts, 20 Mbit/s links)', 'uncached', 'direct'),
  stormRow('Same image on all hosts, network-bound (4 hosts, 125 Mbit/s links)', 'network-bound', 'aria2'),
  stormRow('Same image on all hosts, CPU-bound (4 hosts, 1 Gbit/s links)', 'four-hosts', 'aria2'),
  stormRow('Same image on all hosts, CPU-bound (4 hosts, 25 Gbit/s links)', 'fast-links', 'aria2'),
  stormRow('Same image on all hosts, CPU-bound (20 hosts, 100 Mbit/s links)', 'twenty-hosts', 'aria2'),
);

const simulated = (value: ValueOf): Cells => [
  String(value('hosts')),
  ratio(value('ratio')),
  ratio(value('originAmplification')),
];

const simulations = tableOf(
  ['Simulated scenario', 'Hosts', 'Total time vs. theoretical minimum', 'Read amplification at the Glance store'],
  ['All hosts download the same image', 'simulated-image', simulated],
  ['Each host unshelves a different snapshot', 'simulated-snapshots', simulated],
  ['Same image, in racks with oversubscribed uplinks', 'simulated-racks', simulated],
  ['Same image, with 10% of the hosts sending corrupt data', 'simulated-malicious', simulated],
  ['Same image, with the only seeder crashing mid-transfer', 'simulated-seeder-dies', simulated],
);

/** Compares a simulation with a load test of the same scenario. */
function validationRow(label: string, name: 'weigher' | 'no-weigher' | 'dead-hosts' | 'no-replicas' | 'uncached'): Row {
  const signedPercent = (fraction: number, digits: number): string =>
    (100 * fraction).toLocaleString('en', { signDisplay: 'exceptZero', maximumFractionDigits: digits }) + '%';
  const cellsOf = (value: ValueOf): Cells => {
    const measured = { seconds: value('quarry.makespanSeconds'), bytes: value('quarry.storeBytes') };
    const predicted = { seconds: value('completionSeconds'), bytes: value('storeBytes') };
    return [
      `${seconds(measured.seconds)} / ${seconds(predicted.seconds)}`,
      signedPercent(predicted.seconds / measured.seconds - 1, 0),
      `${formatBytes(measured.bytes)} / ${formatBytes(predicted.bytes)}`,
      signedPercent((predicted.bytes - measured.bytes) / value('withoutQuarry.storeBytes'), 1),
      `${value('quarry.cpuIdlePercent').toFixed(0)}%`,
    ];
  };
  return [label, [name, `simulated-${name}`], cellsOf];
}

const validation = tableOf(
  [
    'Scenario',
    'Completion time (load test / simulator)',
    'Error',
    'Store reads (load test / simulator)',
    "Error, relative to the snapshots' total size",
    'Idle CPU',
  ],
  validationRow('The weigher places 80% on a replica host', 'weigher'),
  validationRow('No weigher', 'no-weigher'),
  validationRow('A tenth of the hosts are dead', 'dead-hosts'),
  validationRow('Half of the snapshots have no replica', 'no-replicas'),
  validationRow('Nothing is cached', 'uncached'),
);

const tracker = tableOf(
  ['Tracker with 1,000 scripted hosts over libp2p', 'Result'],
  ['Time for all hosts to join a seeder', 'joins', times('seconds')],
  [
    'Tracker messages per second while all hosts download',
    'tracker',
    (value) => [value('messagesPerSecond').toLocaleString('en')],
  ],
  ['Tracker CPU usage while all hosts download (cores)', 'tracker', (value) => [value('trackerCores').toFixed(2)]],
  ['Tracker memory usage (RSS)', 'tracker', (value) => [mebibytes(value('trackerRssMiB'))]],
  ['Total download time vs. theoretical minimum', 'tracker', (value) => [ratio(value('timeOverBound'))]],
);

const memory = tableOf(
  ['Processes', 'Memory usage'],
  ['Idle node daemon (PSS)', 'idle-host', (value) => [mebibytes(value('pssMiB'))]],
  [
    'Node daemon and disk writer, preparing 20 disks concurrently (peak)',
    'busy-host',
    (value) => [mebibytes(value('quarry.peakRssMiB'))],
  ],
);

const commands: Table = (results) => {
  const rows = partNames.flatMap((name) => {
    const result = results[name];
    return result ? [[name, `\`${result.command}\``]] : [];
  });
  return markdownOf(['Part', 'Command'], rows);
};

const tables = new Map(
  Object.entries({
    gains,
    losses,
    shelves,
    unshelves,
    replicas,
    listings,
    downloads,
    debian,
    boot,
    month,
    storms,
    simulations,
    validation,
    tracker,
    memory,
    commands,
  }),
);

/**
 * Returns the page with its result tables regenerated.
 * @throws Error if the page refers to an unknown table, or a result is missing a value
 */
export function fillTables(page: string, results: Results): string {
  return page.replaceAll(TABLE_PATTERN, (_, name: string) => {
    const table = tables.get(name);
    if (!table) throw new Error(`unknown results table "${name}"`);
    return `<!-- results: ${name} -->\n${table(results)}\n<!-- end -->`;
  });
}

function tableOf(headings: Cells, ...rows: readonly Row[]): Table {
  const fillRow = ([label, parts, cellsOf]: Row, results: Results): Cells => {
    const names = [parts].flat();
    if (names.some((name) => !results[name])) return [label, 'not measured'];
    const values = Object.fromEntries(names.flatMap((name) => Object.entries(results[name]?.values ?? {})));
    const valueOf: ValueOf = (key) => {
      if (values[key] === undefined) throw new Error(`part "${names.join('" or "')}" has not measured ${key}`);
      return values[key];
    };
    return [label, ...cellsOf(valueOf)];
  };
  return (results) => {
    const filled = rows.map((row) => fillRow(row, results));
    return [markdownOf(headings, filled), '', ...machinesOf(rows, results)].join('\n');
  };
}

/** Returns one line for each machine on which some of the rows were measured. */
function machinesOf(rows: readonly Row[], results: Results): readonly string[] {
  const machines = rows.flatMap(([, parts]) => parts).flatMap((name) => results[name]?.machine ?? []);
  return [...new Set(machines)].map((machine) => `Measured on ${machine}.`);
}

function markdownOf(headings: Cells, rows: readonly Cells[]): string {
  const lineOf = (cells: Cells): string => `| ${cells.join(' | ')} |`;
  return [lineOf(headings), `${'|---'.repeat(headings.length)}|`, ...rows.map(lineOf)].join('\n');
}
