import { mkdir, readdir, readFile, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { createLifecycle, createSeededRandom, formatBytes, formatDuration } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { expandScenario, scenarioFrom } from '@quarry/scenario';
import type { Storm } from '@quarry/scenario';
import type { Stage } from '../contestant.ts';
import { startStormGlance } from '../glance/storm-glance.ts';
import { startCluster } from '../quarry/start-cluster.ts';
import type { StormCluster, ClusterDaemon } from '../quarry/start-cluster.ts';
import { cleanUp } from '../site.ts';
import type { Site } from '../site.ts';
import { memoryOf } from '../toolkit/process-usage.ts';
import { createStepPerformer } from './perform-step.ts';
import { playSoak } from './play-soak.ts';
import type { PlayedSoak, SoakStep } from './play-soak.ts';

const INSTANCES_PER_HOST = 2;
/** Maximum number of steps at the same time on two cores. */
const STEPS_AT_ONCE = 4;
const SAMPLE_MS = 15_000;

/** Equal hosts, one seeder and one image. `link`: bytes per second. */
export function soakStorm({ hosts, link, seed }: Readonly<Record<'hosts' | 'link' | 'seed', number>>): Storm {
  const toml = `about = "Hours of shelves, unshelves, deletions and restarts."
[hosts]
count = ${hosts}
link = "${Math.round(link * 8)}bit/s"
[origin]
rate = "2x"
[[images]]
name = "base"
size = "8MiB"
[[unshelves]]
images = "base"
`;
  return expandScenario(scenarioFrom(toml, 'soak'), { seed });
}

/**
 * Runs a cluster for hours: instances boot, are shelved, unshelved elsewhere and deleted at random. Half of the daemons
 * restart now and then, cleanly or after SIGKILL. Reports errors, and what grows in the others.
 * @throws StormError if it cannot start; the signal's reason
 */
export async function runSoak(site: Site, durationMs: number): Promise<SoakReport> {
  const { storm, network, clock, note, signal } = site;
  const lifecycle = createLifecycle();
  const directory = join(site.directory, 'soak');
  const disks = join(site.directory, 'disks');
  await Promise.all([mkdir(directory), mkdir(disks)]);
  try {
    const bare = { ...site, directory, lifecycle };
    const stage: Stage = { ...bare, glance: await startStormGlance(bare) };
    const { cluster, expectEnd, deaths } = await startWatchedCluster(stage);
    await network.shape({ signal });
    const hosts = storm.hosts.length;
    const restartable = Array.from({ length: Math.floor(hosts / 2) }, (_, i) => hosts - 1 - i);
    const steady = cluster.nodes.filter((node) => node && !restartable.includes(node.host ?? -1));
    const daemons = [...cluster.seeders, ...steady].filter((daemon) => daemon !== undefined);
    const watch = watchDaemons({ clock }, { daemons, everyMs: SAMPLE_MS });
    lifecycle.onClose('the measurement', async () => void (await watch.stop()));
    const random = createSeededRandom(storm.seed);
    const performStep = createStepPerformer({ ...stage, directory: disks }, cluster, expectEnd);
    note(`the soak begins, for ${formatDuration(durationMs)}`);
    const played = await playSoak(
      { clock, random, performStep },
      {
        hosts,
        instances: INSTANCES_PER_HOST * hosts,
        restartable,
        concurrent: Math.min(STEPS_AT_ONCE, hosts),
        durationMs,
        signal,
        onStep({ done, failures, seconds }) {
          const time = `${formatDuration(seconds * 1000)} of ${formatDuration(durationMs)}`;
          const steps = `${done.shelve} shelves, ${done.unshelve} unshelves, ${done.restart} restarts`;
          site.progress(`soak: ${time}, ${steps}, ${failures.length} failures`);
        },
      },
    );
    const growth = growthOf(await watch.stop());
    const isGood =
      played.failures.length === 0 && played.wrongBytes === 0 && deaths.length === 0 && !growth.some(hasGrown);
    return { hosts, seed: storm.seed, ...played, growth, deaths: [...deaths], isGood };
  } finally {
    await cleanUp(lifecycle, note);
  }
}

/** Starts the cluster of a soak, and records daemons that end by themselves. */
async function startWatchedCluster(stage: Stage): Promise<{
  readonly cluster: StormCluster;
  /** Announces that this daemon is going to end. */
  readonly expectEnd: (pid: number) => void;
  /** Grows during the soak. */
  readonly deaths: readonly string[];
}> {
  const cluster = await startCluster(stage, { seeders: 1, seeded: [stage.glance.requireId(0)] });
  const daemons = [...cluster.seeders, ...cluster.nodes.filter((node) => node !== undefined)];
  const expected = new Set<number>();
  const deaths: string[] = [];
  const watch = (daemon: ClusterDaemon): ClusterDaemon => {
    const onEnd = (error?: unknown): void => {
      if (!expected.has(daemon.pid)) deaths.push(error instanceof Error ? error.message : `${daemon.name} has ended`);
    };
    daemon.ended.then(() => onEnd(), onEnd);
    return daemon;
  };
  for (const daemon of daemons) watch(daemon);
  return {
    cluster: { ...cluster, startNode: async (host, options) => watch(await cluster.startNode(host, options)) },
    expectEnd: (pid) => void expected.add(pid),
    deaths,
  };
}

export interface SoakReport extends PlayedSoak {
  readonly hosts: number;
  readonly seed: number;
  /** Empty if the soak was too short. */
  readonly growth: readonly Growth[];
  /** Daemons that ended by themselves. */
  readonly deaths: readonly string[];
  /** No errors, no wrong bytes, no dead daemons, and nothing that grows. */
  readonly isGood: boolean;
}

const MAX_FAILURES = 10;

export function soakText(report: SoakReport): string {
  const { hosts, seed, seconds, done, kills, failures, growth, deaths } = report;
  const lines = [
    `${hosts} hosts for ${formatDuration(seconds * 1000)}, seed ${seed}: ${done.boot} boots, ${done.shelve} shelves, ${done.unshelve} unshelves, ${done.delete} deletions, ${done.restart} restarts of daemons (${kills} by SIGKILL)`,
    `${formatBytes(report.comparedBytes)} compared with their source, ${report.wrongBytes} bytes wrong`,
    ...growth.map(
      (one) =>
        `${one.quantity} of ${one.daemon}: ${one.before.toFixed(0)}, later ${one.after.toFixed(0)}${hasGrown(one) ? `. GROWS by more than ${soakLimits[one.quantity]}` : ''}`,
    ),
    ...(growth.length === 0 ? ['The soak was too short to see what grows.'] : []),
    ...deaths.map((death) => `DIED: ${death}`),
    ...failures
      .slice(0, MAX_FAILURES)
      .map(({ step, atSeconds, message }) => `FAILED after ${atSeconds.toFixed(0)} s: ${stepText(step)}: ${message}`),
    ...(failures.length > MAX_FAILURES ? [`and ${failures.length - MAX_FAILURES} more failures`] : []),
    report.isGood ? 'good' : 'NOT GOOD',
  ];
  return lines.join('\n');
}

function stepText(step: SoakStep): string {
  return step.kind === 'restart'
    ? `restart of host ${step.host} by ${step.isClean ? 'SIGTERM' : 'SIGKILL'}`
    : `${step.kind} of instance ${step.instance} on host ${step.host}`;
}

/** What must not grow in a daemon, with the largest rise that is allowed. */
export const soakLimits = { memoryMiB: 16, openFiles: 10, threads: 2, diskMiB: 48 } as const;

export type SoakSample = Readonly<Record<keyof typeof soakLimits, number>>;

/** The medians of a quantity in the middle and in the last third of a soak. */
export interface Growth {
  readonly quantity: keyof typeof soakLimits;
  /** The daemon with the largest rise. */
  readonly daemon: string;
  readonly before: number;
  readonly after: number;
}

export function hasGrown({ quantity, before, after }: Growth): boolean {
  return after - before > soakLimits[quantity];
}

/** Fewer samples say nothing. */
const MIN_SAMPLES = 30;

/**
 * Compares the last third of the samples with the one before. In the first third buffers, compiled code and the heap
 * still grow. Returns nothing if the soak was too short.
 */
export function growthOf(samples: ReadonlyMap<string, readonly SoakSample[]>): readonly Growth[] {
  const quantities = Object.keys(soakLimits) as (keyof typeof soakLimits)[];
  return quantities.flatMap((quantity) => {
    const each = [...samples].flatMap(([daemon, all]): Growth[] => {
      if (all.length < MIN_SAMPLES) return [];
      const third = (number: number): number =>
        median(all.slice((number * all.length) / 3, ((number + 1) * all.length) / 3).map((sample) => sample[quantity]));
      return [{ quantity, daemon, before: third(1), after: third(2) }];
    });
    return each.toSorted((a, b) => b.after - b.before - (a.after - a.before)).slice(0, 1);
  });
}

function median(values: readonly number[]): number {
  return values.toSorted((a, b) => a - b)[values.length >> 1] ?? 0;
}

export interface WatchedDaemon {
  readonly name: string;
  readonly pid: number;
  /** The data directory of the daemon. */
  readonly directory: string;
}

/** Measures daemons that run all the time, until `stop`. */
export function watchDaemons(
  { clock }: { readonly clock: Clock },
  { daemons, everyMs }: { readonly daemons: readonly WatchedDaemon[]; readonly everyMs: number },
): { stop(): Promise<ReadonlyMap<string, readonly SoakSample[]>> } {
  const stopping = new AbortController();
  const samples = new Map(daemons.map(({ name }) => [name, [] as SoakSample[]]));
  const watching = (async () => {
    while (!stopping.signal.aborted) {
      for (const daemon of daemons) {
        const sample = await sampleOf(daemon).catch(() => undefined); // it has ended, which the soak reports
        if (sample) samples.get(daemon.name)?.push(sample);
      }
      await clock.sleep(everyMs, { signal: stopping.signal }).catch(() => {}); // the loop condition sees the signal
    }
  })();
  return {
    async stop() {
      stopping.abort();
      await watching;
      return samples;
    },
  };
}

export async function sampleOf({ pid, directory }: Omit<WatchedDaemon, 'name'>): Promise<SoakSample> {
  const [{ pssMiB }, status, files] = await Promise.all([
    memoryOf(pid),
    readFile(`/proc/${pid}/status`, 'utf8'),
    readdir(`/proc/${pid}/fd`),
  ]);
  const threads = Number(/^Threads:\s+(\d+)/m.exec(status)?.[1]);
  return { memoryMiB: pssMiB, openFiles: files.length, threads, diskMiB: await diskMiBOf(directory) };
}

/** Disk space of a data directory without logs and holes. */
async function diskMiBOf(directory: string): Promise<number> {
  let blocks = 0;
  for (const entry of await readdir(directory, { recursive: true, withFileTypes: true })) {
    if (!entry.isFile() || /\.(log|jsonl)$/.test(entry.name)) continue;
    const found = await stat(join(entry.parentPath, entry.name)).catch(() => undefined); // the file may be gone
    blocks += found?.blocks ?? 0;
  }
  return (blocks * 512) / 2 ** 20;
}
