import { mkdir, statfs, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { showStatus } from '@quarry/daemon';
import type { DaemonStatus } from '@quarry/daemon';
import { daemonEnvironment, daemonFlags, makeDaemonBundle, nodeEnvironment, placeOf, pollUntilSolved, runToEnd, startDaemon, type Place, type RunningDaemon, type RunningProcess } from '@quarry/rig';
import { createSemaphore, type Abortable } from '@quarry/runtime';
import type { RunContext, WatchedProcess } from '../download-method.ts';
import { LoadTestError } from '../load-test-error.ts';
import { nodeArgs, seederArgs } from './node-flags.ts';
import type { ClusterPlan } from './node-flags.ts';

export interface ClusterDaemon extends RunningDaemon {
  /** Holds the daemon's data and `daemon.log`. */
  readonly directory: string;
  /** Undefined for a seeder. */
  readonly host: number | undefined;
}

/** The daemons in a load test. */
export interface LoadTestCluster {
  /** Indexed by host. Undefined for a node that was killed. */
  readonly nodes: (ClusterDaemon | undefined)[];
  readonly seeders: ClusterDaemon[];
  /** Path of the `quarry.mjs` bundle. */
  readonly bundle: string;
  processes(): readonly WatchedProcess[];
  /** Starts or restarts a host's daemon, keeping any existing data. Resolves once the daemon is ready. */
  startNode(host: number, options: Abortable): Promise<ClusterDaemon>;
}

export interface ClusterOptions {
  /** Path of a prebuilt `quarry.mjs`. By default, a bundle is built. Malicious nodes always use a separate bundle. */
  readonly bundle?: string | undefined;
  readonly seeders: number;
  /** IDs of the images that the seeders read. */
  readonly seeded: readonly string[];
  /** See `ClusterPlan.hasOrigin`. */
  readonly hasOrigin?: boolean;
}

/** Starting a daemon takes half a second of CPU time. */
const CONCURRENT_STARTS = 4;
/** Number of hosts that act as bootstrap peers if there are no seeders. */
const BOOTSTRAP_HOSTS = 2;

/**
 * Starts the seeders, and a node on every host. Resolves once the daemons have discovered each other and the seeders
 * have read their images. The context's lifecycle stops them.
 * @throws LoadTestError STORM_PART_FAILED
 */
export async function startCluster(context: RunContext, options: ClusterOptions): Promise<LoadTestCluster> {
  const { storm, network, glance, directory, signal, note } = context;
  const misbehaviors = new Map(
    storm.faults.flatMap((fault) => (fault.kind === 'malicious' ? [[fault.host, fault.behavior] as const] : [])),
  );
  const bundle = options.bundle ?? (await makeDaemonBundle(join(directory, 'bundle'), { signal }));
  const maliciousBundle =
    misbehaviors.size === 0
      ? bundle
      : await makeDaemonBundle(join(directory, 'malicious'), { isMalicious: true, signal });
  const plan: ClusterPlan = {
    storm,
    glanceUrl: glance.url,
    keyFile: join(directory, 'cluster.key'),
    tokenFile: join(directory, 'token'),
    policyFile: await writePolicy(context),
    hasOrigin: options.hasOrigin,
  };
  await writeFile(plan.tokenFile, glance.token, { mode: 0o600 });
  await runToEnd([process.execPath, bundle, 'key', plan.keyFile], { signal });

  const nodes: (ClusterDaemon | undefined)[] = storm.hosts.map(() => undefined);
  const seeders: ClusterDaemon[] = [];
  const running = new Map<RunningProcess, WatchedProcess>();
  context.lifecycle.onClose('the daemons', async () => {
    await Promise.all([...running.keys()].map((daemon) => daemon.kill()));
  });
  const start = async (
    { name, place, host }: { readonly name: string; readonly place: Place; readonly host: number | undefined },
    argsFor: (place: { readonly directory: string; readonly address: string }) => readonly string[],
    { signal }: Abortable,
    misbehavior?: string,
  ): Promise<ClusterDaemon> => {
    const own = join(directory, name);
    await mkdir(own, { recursive: true, mode: 0o700 });
    const script = misbehavior === undefined ? bundle : maliciousBundle;
    const args = argsFor({ directory: own, address: place.address });
    const daemon = await startDaemon(name, [process.execPath, ...daemonFlags, script, ...args], {
      signal,
      prefix: [...place.prefix, ...withHostName(host === undefined ? name : place.name)],
      env: {
        PATH: process.env.PATH,
        ...(args[0] === 'node' ? nodeEnvironment : daemonEnvironment),
        ...(misbehavior === undefined ? {} : { QUARRY_MISBEHAVIOR: misbehavior }),
      },
      logFile: join(own, 'daemon.log'),
      onStart(started) {
        running.set(started, { pid: started.pid, host });
        void started.ended.catch(() => {}).then(() => running.delete(started)); // the exit status is irrelevant here
      },
    });
    return { ...daemon, directory: own, host };
  };
  let isComplete = false;
  const bootstrap = (): readonly string[] => {
    // Every node stays connected to its bootstrap peers, so use nodes as bootstrap peers only if there is no seeder.
    const isSeederEnough = seeders.length > 0 && !isComplete;
    const hosts = isSeederEnough ? [] : nodes.filter((node) => node !== undefined).slice(0, BOOTSTRAP_HOSTS);
    return [...seeders, ...hosts].map(({ address }) => address);
  };
  const startNode: LoadTestCluster['startNode'] = async (host, abortOptions) => {
    const place = placeOf(network, host);
    const known = { bootstrap: bootstrap() };
    const node = await start(
      { name: `n${host}`, place, host },
      (at) => [...nodeArgs(plan, { host, ...at, ...known }), ...(context.nodeFlags?.(host, bundle) ?? [])],
      abortOptions,
      misbehaviors.get(host),
    );
    nodes[host] = node;
    return node;
  };

  // The default cache size can exceed the free space here, which would trigger a warning in the console.
  const { bavail, bsize } = await statfs(directory);
  const cacheSize = ['--cache-size', `${Math.ceil((bavail * bsize) / 2 / 2 ** 20)}MiB`];
  for (let index = 0; index < options.seeders; index += 1) {
    const seeder = await start(
      { name: `s${index}`, place: network.origin, host: undefined },
      (at) => [...seederArgs(plan, { index, images: options.seeded, bootstrap: bootstrap(), ...at }), ...cacheSize],
      context,
    );
    seeders.push(seeder);
  }
  const seeding = Promise.all(seeders.map((seeder) => hasSeeded(seeder, context)));
  seeding.catch(() => {}); // awaited below
  const hosts = [...nodes.keys()];
  for (const host of hosts.splice(0, seeders.length > 0 ? 0 : BOOTSTRAP_HOSTS)) await startNode(host, context);
  const slots = createSemaphore(CONCURRENT_STARTS);
  await Promise.all(
    hosts.map(async (host) => {
      await slots.run(() => startNode(host, context), context);
      const started = nodes.filter((node) => node !== undefined).length;
      (started === nodes.length ? note : context.progress)(`${started} of ${nodes.length} nodes have started`);
    }),
  );
  await seeding;
  isComplete = true;
  await awaitCluster(context, [...seeders, ...nodes.filter((node) => node !== undefined)]);
  return { nodes, seeders, bundle, startNode, processes: () => [...running.values()] };
}

/**
 * Writes a policy that stops the seeders from reading images in advance, for scenarios in which images must still be
 * unread when the storm starts. Resolves to the policy file's path, or to undefined if the scenario has no such image.
 */
async function writePolicy({ storm, directory }: Pick<RunContext, 'storm' | 'directory'>): Promise<string | undefined> {
  if (!storm.images.some(({ isUnread }) => isUnread)) return undefined;
  const file = join(directory, 'policy.toml');
  await writeFile(file, '[[rule]]\nname = "all"\naction = "on-request"\n');
  return file;
}

/**
 * Returns a command prefix that gives the command its own host name, so that the console shows the scenario's host
 * names.
 */
function withHostName(name: string): readonly string[] {
  return ['unshare', '--uts', 'sh', '-c', 'hostname "$0"; exec "$@"', name];
}

async function hasSeeded(seeder: ClusterDaemon, options: Abortable): Promise<void> {
  const { failures } = await seeder.report('images', options);
  if (Array.isArray(failures) && failures.length > 0)
    throw new LoadTestError(
      'STORM_PART_FAILED',
      `${seeder.name} could not seed its images: ${JSON.stringify(failures)}`,
    );
}

const CONCURRENT_POLLS = 4;
/** A new tracker waits this long for hosts to connect before it directs any of them to the origin. */
const SETTLED_AFTER_MS = 3000;

/** Whether a daemon has discovered all the others and its tracker is ready. */
export function hasJoined({ members, uptimeMs }: Pick<DaemonStatus, 'members' | 'uptimeMs'>, daemons: number): boolean {
  return members >= daemons && uptimeMs >= SETTLED_AFTER_MS;
}

/**
 * Resolves once all daemons have joined the cluster.
 * @throws LoadTestError STORM_PART_FAILED
 */
async function awaitCluster(context: RunContext, daemons: readonly RunningDaemon[]): Promise<void> {
  const { signal, note } = context;
  const joined = new Set<RunningDaemon>();
  const slots = createSemaphore(CONCURRENT_POLLS);
  const poll = async (daemon: RunningDaemon): Promise<string | undefined> => {
    const status = await slots.run(() => daemon.client.call(showStatus, {}, { signal }));
    if (hasJoined(status, daemons.length)) return void joined.add(daemon);
    return `${daemon.name} has discovered ${status.members} members`;
  };
  // Polling hundreds of daemons every second would leave them no CPU time to talk to each other.
  const times = { everyMs: Math.max(1000, 50 * daemons.length), limitMs: 180_000 + 3000 * daemons.length };
  await pollUntilSolved(context, times, async () => {
    const pending = (await Promise.all(daemons.filter((daemon) => !joined.has(daemon)).map(poll))).filter(Boolean);
    return (
      pending[0] && `${pending.length} of ${daemons.length} daemons did not join the cluster in time; ${pending[0]}`
    );
  });
  note(`all ${daemons.length} daemons have joined the cluster`);
}
