// This file defines what a benchmark is, and creates its table. Runs take turns and the median counts, because other
// work on the machine changes its speed.

export interface BenchOptions {
  readonly sizeBytes: number;
  readonly runs: number;
  /** Everything is made and removed in here: one file system for all contestants. */
  readonly directory: string;
  /** Names of parts that are run alone; empty: all. */
  readonly only: readonly string[];
  /** Number of snapshots. Undefined: the default of the benchmark. */
  readonly count?: number | undefined;
  readonly signal: AbortSignal;
  /** For a person to see that something happens; goes to standard error. */
  readonly notify: (line: string) => void;
}

export interface Bench {
  readonly about: string;
  /** What `--only` may name; none where the benchmark looks after that itself. */
  readonly parts?: readonly string[];
  /** Size of the image without `--size`, if it is not 1 GiB. */
  readonly sizeBytes?: number;
  /** Number of rounds without `--runs`, if it is not 5. */
  readonly runs?: number;
  run(options: BenchOptions): Promise<Report>;
}

export interface Report {
  /** A table, for people. */
  readonly text: string;
  /** For the line of JSON. */
  readonly stats: object;
  /** False: what was looked for was found, and the command ends with exit code 1. */
  readonly isGood?: boolean;
}

/** One run of one contestant. */
export interface Sample {
  readonly seconds: number;
  /** CPU time of the receiver, or of the only process. */
  readonly cpuSeconds: number;
  readonly peakRssMiB?: number | undefined;
  readonly senderCpuSeconds?: number | undefined;
}

export interface Result {
  readonly name: string;
  /** 10^6 bytes of the image per second, also if fewer were sent. */
  readonly mbPerSecond: number;
  readonly senderCpuSecondsPerGb?: number | undefined;
  readonly receiverCpuSecondsPerGb: number;
  /** The largest of all runs. */
  readonly peakRssMiB?: number | undefined;
}

export interface NotRun {
  readonly name: string;
  readonly why: string;
}

export interface Measurements {
  readonly results: readonly Result[];
  /** Median speed of ours over that of what it is measured against, both of this run, both in bytes of the image. */
  readonly ratios: Readonly<Record<string, number>>;
  /** What could have been measured here, and why it was not. */
  readonly notRun: readonly NotRun[];
  /** Other figures. */
  readonly facts?: Readonly<Record<string, number>> | undefined;
}

export interface Contestant {
  readonly name: string;
  run(): Promise<Sample>;
}

/** Each contestant runs once per round, in an order that changes. Returns the samples by name. */
export async function interleaved(
  contestants: readonly Contestant[],
  options: BenchOptions,
): Promise<ReadonlyMap<string, readonly Sample[]>> {
  const samples = new Map<string, Sample[]>(contestants.map(({ name }) => [name, []]));
  for (let round = 0; round < options.runs; round += 1) {
    for (let turn = 0; turn < contestants.length; turn += 1) {
      options.signal.throwIfAborted();
      const contestant = contestants[(round + turn) % contestants.length] as Contestant;
      const sample = await contestant.run();
      samples.get(contestant.name)?.push(sample);
      options.notify(`round ${round + 1} of ${options.runs}: ${contestant.name} took ${sample.seconds.toFixed(2)} s`);
    }
  }
  return samples;
}

/** Medians, and the largest memory. `bytes`: of the image. */
export function resultsOf(samples: ReadonlyMap<string, readonly Sample[]>, bytes: number): readonly Result[] {
  const gb = bytes / 1e9;
  return [...samples].map(([name, runs]) => {
    const senderCpu = runs.flatMap(({ senderCpuSeconds }) => senderCpuSeconds ?? []);
    const peaks = runs.flatMap(({ peakRssMiB }) => peakRssMiB ?? []);
    return {
      name,
      mbPerSecond: rounded((gb * 1000) / median(runs.map(({ seconds }) => seconds))),
      ...(senderCpu.length > 0 && { senderCpuSecondsPerGb: rounded(median(senderCpu) / gb) }),
      receiverCpuSecondsPerGb: rounded(median(runs.map(({ cpuSeconds }) => cpuSeconds)) / gb),
      ...(peaks.length > 0 && { peakRssMiB: Math.round(Math.max(...peaks)) }),
    };
  });
}

export function ratio(ours: Result | undefined, theirs: Result | undefined): number {
  return rounded((ours?.mbPerSecond ?? Number.NaN) / (theirs?.mbPerSecond ?? Number.NaN));
}

/** Ours to theirs, of those pairs that were both run. */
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

/** Figures of contestants as a report. */
export function reportOf(measurements: Measurements): Report {
  return { text: tableOf(measurements), stats: measurements };
}

/** Of several parts as one. */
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
  ['CPU s/GB', 'receiverCpuSecondsPerGb', 2],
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
    Object.keys(ratios).length > 0 ? ['Ratios, in bytes of the image:', ...pairs(ratios)] : [],
    pairs(facts),
    notRun.map(({ name, why }) => `not run: ${name}: ${why}`),
  ];
  return paragraphs
    .filter((paragraph) => paragraph.length > 0)
    .map((paragraph) => paragraph.join('\n'))
    .join('\n\n');
}

/** Returns the lines of a table. The first column is aligned left, and the others right. */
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
