/** Records when this daemon was short of CPU time, and when its reads waited for the origin budget. */
import { readdirSync, readFileSync } from 'node:fs';
import type { Clock } from '@quarry/runtime';

/** Times of one thread since its start, in milliseconds. */
export interface ThreadTime {
  /** Workers cut, hash and copy images. */
  readonly role: 'main' | 'transfer' | 'worker';
  readonly runMs: number;
  /** Time in which it had work but no processor: the machine was busy, or the CPU quota of its cgroup was used up. */
  readonly queuedMs: number;
  /** How often it ran out of work. */
  readonly sleeps: number;
}

/** Counters that only grow. */
export interface PressureSample {
  /** By thread id. */
  readonly threads: ReadonlyMap<string, ThreadTime>;
  /** Time in which at least one read waited for the origin budget. */
  readonly budgetMs: number;
}

/** The time between two samples. The other fields are parts of it, from 0 to 1. */
export interface Pressure {
  readonly fromMs: number;
  readonly toMs: number;
  /** Lack of CPU time that delays running streams, and in any thread. */
  readonly streamCpu: number;
  readonly anyCpu: number;
  readonly budget: number;
}

/** Below the first value something is no cause, and from the second one on it is the whole cause. */
type Ramp = readonly [none: number, whole: number];

/** Part of the time in which a thread has work. */
const SATURATED: Ramp = [0.6, 0.9];
/** Part of the time in which a thread waits for a processor. */
const QUEUED: Ramp = [0.15, 0.45];
/**
 * Milliseconds that a thread runs between two sleeps. On a busy machine a thread waits for a processor after each
 * packet of a slow sender, too. But it then finds little work, so its waiting is not the limit.
 */
const BACKLOG_MS: Ramp = [1, 2];

function rampOf(value: number, [none, whole]: Ramp): number {
  return Math.min(1, Math.max(0, (value - none) / (whole - none)));
}

/** Pure. Ignores threads that only one of the samples has. */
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
    const lack = Math.max(saturation, rampOf(queued, QUEUED));
    anyCpu = Math.max(anyCpu, lack);
    // The main thread only begins and ends streams. It delays them when it has no pause.
    streamCpu = Math.max(streamCpu, { transfer: lack, main: saturation, worker: 0 }[thread.role]);
  }
  return { fromMs, toMs, streamCpu, anyCpu, budget: rampOf((after.budgetMs - before.budgetMs) / ms, [0, 1]) };
}

export interface PressureLog {
  /** Call it about once a second. */
  sample(): void;
  /** The periods with pressure that end after this time of `Clock.now`. */
  since(atMs: number): readonly Pressure[];
  /** Whether a thread lacked CPU time for most of a period in the last seconds. It takes no new sample. */
  wasBusy(): boolean;
}

/** A shorter period shows only the time slices of the scheduler. */
const MIN_PERIOD_MS = 200;
/** About an hour of pressure. */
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

/** By the `name` of a `Worker`, which Node gives to its thread, without a number at its end. */
const ROLES = new Map<string, ThreadTime['role']>([
  ['transfer', 'transfer'],
  ['compute-worker', 'worker'],
  ['hash-worker', 'worker'],
]);

/**
 * Returns a function that reads the threads of this process that run Quarry's code, from `schedstat` and `status`
 * in `directory` (Linux). Without these files it knows only the run time of the main thread.
 */
export function createThreadReader(directory = '/proc/self/task'): () => ReadonlyMap<string, ThreadTime> {
  const main = String(process.pid);
  let names = new Map<string, string>();
  const textOf = (id: string, file: string): string => {
    try {
      return readFileSync(`${directory}/${id}/${file}`, 'utf8').trim();
    } catch {
      return ''; // the thread has ended
    }
  };
  return () => {
    const threads = new Map<string, ThreadTime>();
    // A new thread has the name of the main thread until it sets its own.
    const nameOf = (id: string): string => {
      const known = names.get(id);
      return known === undefined || (id !== main && known === names.get(main)) ? textOf(id, 'comm') : known;
    };
    try {
      names = new Map(readdirSync(directory).map((id) => [id, nameOf(id)]));
    } catch {
      names.clear(); // this is not Linux, or no file descriptor is free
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
