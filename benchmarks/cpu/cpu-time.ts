// The arithmetic of the benchmark: from the CPU time of single runs to medians per GB.
import { median, rounded } from '../bench.ts';

export interface ThreadTime {
  readonly id: number;
  readonly process: string;
  readonly name: string;
  readonly seconds: number;
}

export interface CpuTime {
  /** Seconds by the name of the process, including threads that have ended. */
  readonly processes: Readonly<Record<string, number>>;
  readonly threads: readonly ThreadTime[];
}

/** One run of one job. */
export interface Sample {
  readonly time: CpuTime;
  /** The amount of work, by which the time is divided. */
  readonly bytes: number;
}

/** CPU seconds per GB. Each number is a median of its own. */
export interface Cost {
  /** All processes together. */
  readonly all: number;
  /** The main thread of the node or seeder. */
  readonly main: number;
  /** The busiest thread of any process. */
  readonly busiest: number;
  /** By process and name, such as `placer main`. Threads with one name are sorted, the busiest first. */
  readonly threads: Readonly<Record<string, readonly number[]>>;
}

/** Subtracts the time of each process and each thread. Noise could make a difference negative; it is then 0. */
export function subtract(time: CpuTime, other: CpuTime): CpuTime {
  const less = (seconds: number, otherSeconds = 0): number => Math.max(0, seconds - otherSeconds);
  const processes = Object.entries(time.processes).map(([name, seconds]) => [
    name,
    less(seconds, other.processes[name]),
  ]);
  const threads = time.threads.map((thread) => ({
    ...thread,
    seconds: less(thread.seconds, other.threads.find(({ id }) => id === thread.id)?.seconds),
  }));
  return { processes: Object.fromEntries(processes), threads };
}

/** Keeps the processes with these names. */
export function select({ processes, threads }: CpuTime, names: readonly string[]): CpuTime {
  return {
    processes: Object.fromEntries(Object.entries(processes).filter(([name]) => names.includes(name))),
    threads: threads.filter(({ process }) => names.includes(process)),
  };
}

/** `daemon` is the name of the process whose main thread counts as `main`. */
export function costOf(samples: readonly Sample[], daemon: string): Cost {
  const perGb = (secondsOf: (time: CpuTime) => number | undefined): number =>
    rounded(median(samples.map(({ time, bytes }) => (secondsOf(time) ?? 0) / (bytes / 1e9))));
  const costsOfThreads = (label: string): readonly number[] => {
    const count = Math.max(...samples.map(({ time }) => secondsOfThreads(time, label).length));
    return Array.from({ length: count }, (_, rank) => perGb((time) => secondsOfThreads(time, label)[rank]));
  };
  const labels = new Set(samples.flatMap(({ time }) => time.threads.map(labelOf)));
  return {
    all: perGb(({ processes }) => Object.values(processes).reduce((sum, seconds) => sum + seconds, 0)),
    main: perGb((time) => secondsOfThreads(time, `${daemon} main`)[0]),
    busiest: perGb(({ threads }) => Math.max(...threads.map(({ seconds }) => seconds))),
    threads: Object.fromEntries([...labels].map((label) => [label, costsOfThreads(label)])),
  };
}

function labelOf({ process, name }: ThreadTime): string {
  return `${process} ${name}`;
}

/** The busiest first. Which thread of a pool does the work differs from run to run. */
function secondsOfThreads({ threads }: CpuTime, label: string): readonly number[] {
  return threads
    .filter((thread) => labelOf(thread) === label)
    .map(({ seconds }) => seconds)
    .toSorted((a, b) => b - a);
}
