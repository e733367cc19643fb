/** Records when this daemon was short of CPU time and when its reads waited on the origin rate limit. */
import { readdirSync, readFileSync } from 'node:fs';
import type { Clock } from '@quarry/runtime';

/** Cumulative scheduler statistics of one thread, with times in milliseconds. */
export interface ThreadTime {
  /** Worker threads chunk, hash and copy images. */
  readonly role: 'main' | 'transfer' | 'worker';
  readonly runMs: number;
  /**
   * Time spent runnable but waiting for a CPU, because the machine was busy or the cgroup's CPU quota was exhausted.
   */
  readonly queuedMs: number;
  /** Number of times that the thread went idle. */
  readonly sleeps: number;
}

/** A snapshot of monotonic counters. */
export interface PressureSample {
  /** Keyed by thread ID. */
  readonly threads: ReadonlyMap<string, ThreadTime>;
  /** Time during which at least one read was waiting on the origin rate limit. */
  readonly budgetMs: number;
}

/** The interval between two samples. The other fields are fractions of this interval, from 0 to 1. */
export interface Pressure {
  readonly fromMs: number;
  readonly toMs: number;
  /** `streamCpu` is CPU starvation that delays running streams. `anyCpu` is CPU starvation in any thread. */
  readonly streamCpu: number;
  readonly anyCpu: number;
  readonly budget: number;
}

/**
 * Thresholds of a linear ramp, which maps a measurement to 0 at or below the first value, and to 1 at or above the
 * second.
 */
type Ramp = readonly [none: number, whole: number];

/** Fraction of the time that a thread is runnable. */
const SATURATED: Ramp = [0.6, 0.9];
/** Fraction of the time that a thread is waiting for a CPU. */
const QUEUED: Ramp = [0.15, 0.45];
/**
 * Milliseconds that a thread runs between two sleeps. Short runs mean that the CPU is not the bottleneck: on a busy
 * machine, a thread also waits for a CPU after each packet from a slow sender, but then finds little work to do.
 */
const BACKLOG_MS: Ramp = [1, 2];

function rampOf(value: number, [none, whole]: Ramp): number {
  return Math.min(1, Math.max(0, (value - none) / (whole - none)));
}

/** Computes the pressure between two samples, ignoring threads that appear in only one of them. */
export function pressureBetween(before: PressureSample, after: PressureSample, fromMs: number, toMs: number): Pressure {
  const ms = toMs - fromMs;
  let streamCpu = 0;
  let anyCpu = 0;
  for (const [id, thread] of after.threads) {
    const earlier = before.threads.get(id);
    if (!earlier) continue;
    const runMs = thread.runMs - earlier.runMs;
    const backlog = rampOf(runMs / Math.max(1, thread.sleeps - earlier.sleeps), BACKLOG_MS);
    const queued = (backlog * (thread.queuedMs - earlier.queuedMs)) / ms;
    const saturation = rampOf(runMs / ms + queued, SATURATED);
    const starvation = Math.max(saturation, rampOf(queued, QUEUED));
    anyCpu = Math.max(anyCpu, starvation);
    // The main thread only starts and finishes streams, so it delays them only when it is saturated.
    streamCpu = Math.max(streamCpu, { transfer: starvation, main: saturation, worker: 0 }[thread.role]);
  }
  return { fromMs, toMs, streamCpu, anyCpu, budget: rampOf((after.budgetMs - before.budgetMs) / ms, [0, 1]) };
}

export interface PressureLog {
  /** Takes a sample. Should be called about once per second. */
  sample(): void;
  /** Returns the periods with pressure that end after the given `Clock.now` timestamp. */
  since(atMs: number): readonly Pressure[];
  /**
   * Whether a thread was CPU-starved for most of a sampling period in the last few seconds. Does not take a new sample.
   */
  wasBusy(): boolean;
}

/** Minimum sampling period. A shorter one would only reflect the scheduler's time slices. */
const MIN_PERIOD_MS = 200;
/** Enough for about an hour of continuous pressure. */
const MAX_PERIODS = 4096;
const BUSY = { part: 0.5, withinMs: 5000 };

export function createPressureLog(clock: Clock, read: () => PressureSample): PressureLog {
  const periods: Pressure[] = [];
  let last: { readonly atMs: number; readonly counters: PressureSample } | undefined;
  const sample = (): void => {
    const atMs = clock.now();
    if (last && atMs - last.atMs < MIN_PERIOD_MS) return;
    const counters = read();
    const period = last && pressureBetween(last.counters, counters, last.atMs, atMs);
    if (period && period.anyCpu + period.budget > 0 && periods.push(period) > MAX_PERIODS) periods.shift();
    last = { atMs, counters };
  };
  return {
    sample,
    wasBusy: () => periods.some(({ anyCpu, toMs }) => anyCpu > BUSY.part && toMs > clock.now() - BUSY.withinMs),
    since(atMs) {
      sample();
      return periods.filter(({ toMs }) => toMs > atMs);
    },
  };
}

/** Thread roles by `Worker` name, without any numeric suffix. Node.js uses that name as the thread name. */
const ROLES = new Map<string, ThreadTime['role']>([
  ['transfer', 'transfer'],
  ['compute-worker', 'worker'],
  ['hash-worker', 'worker'],
  ['http-worker', 'worker'],
]);

/**
 * Returns a function that reads scheduler statistics for this process's threads that run Quarry code, from the Linux
 * `schedstat` and `status` files under `directory`. Without these files, it reports only the main thread's run time.
 */
export function createThreadTimeReader(directory = '/proc/self/task'): () => ReadonlyMap<string, ThreadTime> {
  const main = String(process.pid);
  let names = new Map<string, string>();
  const textOf = (id: string, file: string): string => {
    try {
      return readFileSync(`${directory}/${id}/${file}`, 'utf8').trim();
    } catch {
      return ''; // the thread has exited
    }
  };
  return () => {
    const threads = new Map<string, ThreadTime>();
    // Reread the name while it matches the main thread's, because a new thread inherits that name until it sets its
    // own.
    const nameOf = (id: string): string => {
      const known = names.get(id);
      return known === undefined || (id !== main && known === names.get(main)) ? textOf(id, 'comm') : known;
    };
    try {
      names = new Map(readdirSync(directory).map((id) => [id, nameOf(id)]));
    } catch {
      names.clear(); // not on Linux, or out of file descriptors
    }
    for (const [id, name] of names) {
      const role = id === main ? 'main' : ROLES.get(name.replace(/-\d+$/, ''));
      if (!role) continue;
      const [runNs = 0, queuedNs = 0] = textOf(id, 'schedstat').split(' ').map(Number);
      const sleeps = Number(/^voluntary_ctxt_switches:\s+(\d+)/m.exec(textOf(id, 'status'))?.[1] ?? 0);
      if (runNs > 0) threads.set(id, { role, runMs: runNs / 1e6, queuedMs: queuedNs / 1e6, sleeps });
    }
    if (threads.size > 0) return threads;
    const { user, system } = process.threadCpuUsage();
    const runMs = (user + system) / 1000;
    return threads.set('main', { role: 'main', runMs, queuedMs: 0, sleeps: 0 });
  };
}
