import { formatBytes } from '@quarry/runtime';
import { describeShelved, formatLinkRate } from '@quarry/scenario';
import type { MethodResult, LoadTestResult } from './load-test-result.ts';

/** Below this percentage of idle CPU time, the bottleneck may have been the CPUs rather than the network. */
export const IDLE_LIMIT_PERCENT = 15;

export function textReport(result: LoadTestResult): string {
  return [...factLines(result), '', table(tableRows(result)), '', ...remarkLines(result)].join('\n').trimEnd();
}

/** Describes the scenario and the workload. */
function factLines(result: LoadTestResult): readonly string[] {
  const { count, smallest, largest } = result.imageBytes;
  const sizes = smallest === largest ? formatBytes(smallest) : `${formatBytes(smallest)} to ${formatBytes(largest)}`;
  return [
    `${result.scenario}, seed ${result.seed}: ${result.about}`,
    `${result.hosts} hosts at ${formatLinkRate(result.linkBytesPerSecond)}, the Glance store at ${formatLinkRate(result.originBytesPerSecond)}; ${count} images of ${sizes}`,
    ...result.played,
    `${formatBytes(result.uniqueBytes)} of unique data; lower bound on completion time T* = ${seconds(result.boundSeconds)}, set by ${result.boundBy}`,
  ];
}

/** Returns the header row, the simulator's row, and one row per download method that ran. */
function tableRows(result: LoadTestResult): readonly (readonly string[])[] {
  const ran = result.contestants.filter((method) => 'finished' in method);
  return [headings, simulatedRow(result), ...ran.map(row)];
}

/** Returns the notes below the table. Most lines start with the name of a download method. */
function remarkLines(result: LoadTestResult): readonly string[] {
  const { contestants } = result;
  const ran = contestants.filter((method) => 'finished' in method);
  const skipped = contestants.filter((method) => 'whyNot' in method);
  return [
    '"store" counts all reads from Glance, and "to hosts" counts what Glance and the seeders sent to hosts',
    '(simulated): Quarry in the simulator, which does not model compression or hosts that share CPUs',
    ...ran.flatMap((method) =>
      [...summary(method, result), ...remarks(method)].map((text) => `${method.name}: ${text}`),
    ),
    ...skipped.map(({ name, whyNot }) => `${name} did not run: ${whyNot}`),
  ];
}

const headings = [
  '',
  'finished',
  'makespan',
  '/ T*',
  'p50',
  'p99',
  'store',
  'to hosts',
  'x unique',
  'corrupt',
  'CPU s/GB',
  'host memory',
  'idle',
];

function row(method: MethodResult): string[] {
  const { finished, expectedToFinish } = method;
  return [
    method.name,
    finished === expectedToFinish ? String(finished) : `${finished} of ${expectedToFinish}`,
    seconds(method.makespanSeconds),
    ratioText(method.ratio),
    seconds(method.p50Seconds),
    seconds(method.p99Seconds),
    formatBytes(method.storeBytes),
    formatBytes(method.originBytes),
    method.originAmplification > 0 ? method.originAmplification.toFixed(2) : '–',
    String(method.wrongBytes),
    method.cpuSecondsPerGb.toFixed(1),
    method.peakRssMiB > 0 ? `${method.peakRssMiB.toFixed(0)} MiB` : '–',
    `${method.cpuIdlePercent.toFixed(0)}%`,
  ];
}

function simulatedRow({ simulated, boundSeconds }: LoadTestResult): string[] {
  const { makespanSeconds, p50Seconds, p99Seconds, storeBytes, originBytes } = simulated;
  return [
    '(simulated)',
    '',
    seconds(makespanSeconds),
    ratioText(makespanSeconds / boundSeconds),
    seconds(p50Seconds),
    seconds(p99Seconds),
    formatBytes(storeBytes),
    formatBytes(originBytes),
  ];
}

function ratioText(ratio: number): string {
  return Number.isFinite(ratio) ? ratio.toFixed(2) : '–';
}

/** Explains a download method's row in the table. */
function summary(method: MethodResult, { boundSeconds, shelved }: LoadTestResult): string[] {
  const { right, finished, expectedToFinish, originBytes, originPlainBytes, dayStoreBytes, runSeconds } = method;
  const wire = formatBytes(originBytes);
  const plain = formatBytes(originPlainBytes);
  return [
    ...(runSeconds ? [`its ${runSeconds.length} runs took ${runSeconds.map(seconds).join(', ')}`] : []),
    `${right} of ${Math.max(finished, expectedToFinish)} unshelves delivered the correct data`,
    `${formatBytes(dayStoreBytes)} was read from the Glance store over the whole cycle, including the shelves`,
    ...(shelved && method.name === 'quarry' ? [describeShelved(shelved, originPlainBytes)] : []),
    ...(wire === plain
      ? []
      : [
          `${wire} was sent to hosts, or ${plain} before compression; the "x unique" column uses the uncompressed size`,
        ]),
    ...(method.boundSeconds === boundSeconds
      ? []
      : [`its T* is ${seconds(method.boundSeconds)}, because it can use the store's full bandwidth for all data`]),
  ];
}

function remarks({ about, failures, cpuIdlePercent, sources, explanation, notes }: MethodResult): string[] {
  const expected = failures.filter(({ isExpected }) => isExpected);
  const [first] = expected;
  const total = Object.values(sources ?? {}).reduce((sum, bytes) => sum + bytes, 0);
  const percentOf = (bytes: number): string => `${((100 * bytes) / total).toFixed(1)}%`;
  return [
    about,
    ...(first
      ? [`${expected.length} unshelves failed unexpectedly; the first was on host ${first.host}: ${first.failure}`]
      : []),
    ...(cpuIdlePercent < IDLE_LIMIT_PERCENT
      ? [
          `this machine was the bottleneck (${cpuIdlePercent.toFixed(0)}% CPU idle). The run may be faster with more cores.`,
        ]
      : []),
    ...(sources && total > 0
      ? [
          `data sources: local disk ${percentOf(sources.local)}, peers ${percentOf(sources.peer)}, seeders ${percentOf(sources.seeder)}, Glance ${percentOf(sources.origin)}`,
        ]
      : []),
    ...explanation,
    ...notes,
  ];
}

function table(rows: readonly (readonly string[])[]): string {
  const widths = headings.map((_, column) => Math.max(...rows.map((cells) => (cells[column] ?? '').length)));
  return rows
    .map((cells) =>
      cells
        .map((cell, i) => (i === 0 ? cell.padEnd(widths[i] ?? 0) : cell.padStart(widths[i] ?? 0)))
        .join('  ')
        .trimEnd(),
    )
    .join('\n');
}

function seconds(value: number): string {
  return `${value.toFixed(value < 100 ? 2 : 0)} s`;
}
