// Defines the benchmark interface and formats result tables. Because other work on the machine affects its speed, the
// tools under test run in interleaved rounds, and the median is reported.

export interface BenchOptions {
  readonly sizeBytes: number;
  readonly runs: number;
  /** All temporary files are created here, so that every tool under test uses the same file system. */
  readonly directory: string;
  /** The parts of the benchmark to run. If empty, all parts run. */
  readonly only: readonly string[];
  /** Number of snapshots. If undefined, the benchmark uses its own default. */
  readonly count?: number | undefined;
  /** The part of the image that does not repeat. If undefined, nothing repeats. */
  readonly distinctBytes?: number | undefined;
  readonly signal: AbortSignal;
  /** Prints a progress message to standard error. */
  readonly notify: (line: string) => void;
}

export interface Bench {
  readonly about: string;
  /** Valid values for `--only`. Omitted if the benchmark validates them itself. */
  readonly parts?: readonly string[];
  /** The default for `--size`, if not 1 GiB. */
  readonly sizeBytes?: number;
  /** The default for `--runs`, if not 5. */
  readonly runs?: number;
  run(options: BenchOptions): Promise<Report>;
}

export interface Report {
  /** The human-readable report. */
  readonly text: string;
  /** The results for the JSON output. */
  readonly stats: object;
  /** If false, the benchmark has detected a problem, and the command exits with code 1. */
  readonly isGood?: boolean;
}

/** Measurements from one run of one tool under test. */
export interface Sample {
  readonly seconds: number;
  /** CPU time of the receiver, or of the only process if there is no sender. */
  readonly cpuSeconds: number;
  readonly peakRssMiB?: number | undefined;
  readonly senderCpuSeconds?: number | undefined;
  /** The part of `senderCpuSeconds` that a daemon spent on its main thread. */
  readonly mainThreadSeconds?: number | undefined;
  readonly firstByteSeconds?: number | undefined;
}

export interface Result {
  readonly name: string;
  /** Throughput in 10^6 bytes per second, based on the image size even if fewer bytes were transferred. */
  readonly mbPerSecond: number;
  readonly senderCpuSecondsPerGb?: number | undefined;
  readonly mainThreadSecondsPerGb?: number | undefined;
  readonly receiverCpuSecondsPerGb: number;
  readonly firstByteSeconds?: number | undefined;
  /** The maximum across all runs. */
  readonly peakRssMiB?: number | undefined;
}

export interface NotRun {
  readonly name: string;
  readonly why: string;
}

export interface Measurements {
  readonly results: readonly Result[];
  /**
   * Quarry's median throughput divided by the baseline's. Both are from the same run, and are based on the image size.
   */
  readonly ratios: Readonly<Record<string, number>>;
  /** Measurements that were skipped, with the reasons. */
  readonly notRun: readonly NotRun[];
  /** Additional results, by label. */
  readonly facts?: Readonly<Record<string, number>> | undefined;
}

export interface Candidate {
  readonly name: string;
  run(): Promise<Sample>;
}

/** Runs each tool under test once per round, rotating their order. Returns the samples by tool name. */
export async function interleaved(
  candidates: readonly Candidate[],
  options: BenchOptions,
): Promise<ReadonlyMap<string, readonly Sample[]>> {
  const samples = new Map<string, Sample[]>(candidates.map(({ name }) => [name, []]));
  for (let round = 0; round < options.runs; round += 1) {
    for (let turn = 0; turn < candidates.length; turn += 1) {
      options.signal.throwIfAborted();
      const candidate = candidates[(round + turn) % candidates.length] as Candidate;
      const sample = await candidate.run();
      samples.get(candidate.name)?.push(sample);
      options.notify(`round ${round + 1} of ${options.runs}: ${candidate.name} took ${sample.seconds.toFixed(2)} s`);
    }
  }
  return samples;
}

/** Reduces the samples to medians, except for memory, which is the maximum. `bytes` is the image size. */
export function resultsOf(samples: ReadonlyMap<string, readonly Sample[]>, bytes: number): readonly Result[] {
  const gb = bytes / 1e9;
  return [...samples].map(([name, runs]) => {
    const senderCpu = runs.flatMap(({ senderCpuSeconds }) => senderCpuSeconds ?? []);
    const mainThread = runs.flatMap(({ mainThreadSeconds }) => mainThreadSeconds ?? []);
    const firstBytes = runs.flatMap(({ firstByteSeconds }) => firstByteSeconds ?? []);
    const peaks = runs.flatMap(({ peakRssMiB }) => peakRssMiB ?? []);
    return {
      name,
      mbPerSecond: rounded((gb * 1000) / median(runs.map(({ seconds }) => seconds))),
      ...(senderCpu.length > 0 && { senderCpuSecondsPerGb: rounded(median(senderCpu) / gb) }),
      ...(mainThread.length > 0 && { mainThreadSecondsPerGb: rounded(median(mainThread) / gb) }),
      ...(firstBytes.length > 0 && { firstByteSeconds: rounded(median(firstBytes)) }),
      receiverCpuSecondsPerGb: rounded(median(runs.map(({ cpuSeconds }) => cpuSeconds)) / gb),
      ...(peaks.length > 0 && { peakRssMiB: Math.round(Math.max(...peaks)) }),
    };
  });
}

export function ratio(ours: Result | undefined, theirs: Result | undefined): number {
  return rounded((ours?.mbPerSecond ?? Number.NaN) / (theirs?.mbPerSecond ?? Number.NaN));
}

/** Computes the ratio of Quarry's throughput to the baseline's, for each pair in which both were run. */
export function ratiosOf(
  pairs: readonly (readonly [name: string, ours: Result | undefined, theirs: Result | undefined])[],
): Record<string, number> {
  return Object.fromEntries(
    pairs.flatMap(([name, ours, theirs]) => (ours && theirs ? [[name, ratio(ours, theirs)]] : [])),
  );
}

export function median(values: readonly number[]): number {
  const sorted = values.toSorted((a, b) => a - b);
  const middle = sorted.length >> 1;
  const upper = sorted[middle] ?? Number.NaN;
  return sorted.length % 2 === 1 ? upper : ((sorted[middle - 1] ?? Number.NaN) + upper) / 2;
}

export function reportOf(measurements: Measurements): Report {
  return { text: tableOf(measurements), stats: measurements };
}

/** Combines the measurements from several parts of a benchmark. */
export function merged(parts: readonly Measurements[]): Measurements {
  return {
    results: parts.flatMap(({ results }) => results),
    ratios: Object.assign({}, ...parts.map(({ ratios }) => ratios)) as Record<string, number>,
    notRun: parts.flatMap(({ notRun }) => notRun),
    facts: Object.assign({}, ...parts.map(({ facts }) => facts)) as Record<string, number>,
  };
}

const columns: readonly (readonly [header: string, key: Exclude<keyof Result, 'name'>, digits: number])[] = [
  ['MB/s', 'mbPerSecond', 0],
  ['sender CPU s/GB', 'senderCpuSecondsPerGb', 2],
  ['main thread', 'mainThreadSecondsPerGb', 2],
  ['CPU s/GB', 'receiverCpuSecondsPerGb', 2],
  ['first byte s', 'firstByteSeconds', 2],
  ['peak RSS MiB', 'peakRssMiB', 0],
];

function tableOf({ results, ratios, notRun, facts = {} }: Measurements): string {
  const displayed = columns.filter(([, key]) => results.some((result) => result[key] !== undefined));
  const rows = [
    ['', ...displayed.map(([header]) => header)],
    ...results.map((result) => [
      result.name,
      ...displayed.map(([, key, digits]) => result[key]?.toFixed(digits) ?? ''),
    ]),
  ];
  const pairs = (values: Readonly<Record<string, number>>): string[] =>
    Object.entries(values).map(([name, value]) => `${name}: ${Number.isInteger(value) ? value : value.toFixed(2)}`);
  const paragraphs = [
    alignColumns(rows),
    Object.keys(ratios).length > 0 ? ['Ratios (based on the image size):', ...pairs(ratios)] : [],
    pairs(facts),
    notRun.map(({ name, why }) => `not run: ${name}: ${why}`),
  ];
  return paragraphs
    .filter((paragraph) => paragraph.length > 0)
    .map((paragraph) => paragraph.join('\n'))
    .join('\n\n');
}

/** Formats the rows as table lines, with the first column left-aligned and the others right-aligned. */
export function alignColumns(rows: readonly (readonly string[])[]): string[] {
  const widths = rows[0]?.map((_, column) => Math.max(...rows.map((row) => row[column]?.length ?? 0))) ?? [];
  return rows.map((row) =>
    row
      .map((cell, column) => (column === 0 ? cell.padEnd(widths[0] ?? 0) : cell.padStart(widths[column] ?? 0)))
      .join('  '),
  );
}

export function rounded(value: number): number {
  return Number(value.toPrecision(4));
}
