/** Places the rig's seeders and hosts on the machines of the test network. */
import { statfs, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { showStatus, type DaemonStatus } from '@quarry/daemon';
import {
  createCluster,
  createHost,
  makeDaemonBundle,
  placeOf,
  pollUntilSolved,
  startGlanceSeeder,
  type ComputeHost,
  type Launch,
  type Member,
  type Place,
  type RunningDaemon,
} from '@quarry/rig';
import { createSemaphore } from '@quarry/runtime';
import type { RunContext, WatchedProcess } from '../download-method.ts';
import { gatewayAddress, nodeFlags, seederFlags, seederListenOf } from './node-flags.ts';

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
  /** The running nodes and seeders. */
  processes(): readonly WatchedProcess[];
  readonly writers: readonly WatchedProcess[];
  /** Starts or restarts a host's daemon, keeping any existing data. Resolves once the daemon is ready. */
  startNode(host: number): Promise<ClusterDaemon>;
}

export interface ClusterOptions {
  /** Path of a prebuilt `quarry.mjs`. By default, a bundle is built. Malicious nodes always use a separate bundle. */
  readonly bundle?: string | undefined;
  readonly seeders: number;
  /** IDs of the images that the seeders read. */
  readonly seeded: readonly string[];
  /** Whether nodes use Glance as their origin, with their own token. Required for `quarry fetch`. */
  readonly hasOrigin?: boolean;
}

/** Starting a daemon takes half a second of CPU time. */
const CONCURRENT_STARTS = 4;
/** Number of hosts that act as bootstrap peers if there are no seeders. */
const BOOTSTRAP_HOSTS = 2;

/**
 * Starts the seeders, and a node on every host. Resolves once the daemons have discovered each other and the seeders
 * have read their images. The context's lifecycle stops them.
 * @throws PartError
 */
export async function startTopology(context: RunContext, options: ClusterOptions): Promise<LoadTestCluster> {
  const { storm, network, glance, directory, signal, note } = context;
  const misbehaviors = new Map(
    storm.faults.flatMap((fault) => (fault.kind === 'malicious' ? [[fault.host, fault.behavior] as const] : [])),
  );
  const bundle = options.bundle ?? (await makeDaemonBundle(join(directory, 'bundle'), { signal }));
  const maliciousBundle =
    misbehaviors.size === 0
      ? bundle
      : await makeDaemonBundle(join(directory, 'malicious'), { isMalicious: true, signal });
  const cluster = await createCluster({ script: bundle, asInstalled: true, root: directory, signal });
  context.lifecycle.onClose('the daemons', () => cluster.stop());
  const tokenFile = join(directory, 'token');
  await writeFile(tokenFile, glance.token, { mode: 0o600 });
  const origin = options.hasOrigin ? { url: glance.url, tokenFile } : undefined;

  const nodes: (ClusterDaemon | undefined)[] = storm.hosts.map(() => undefined);
  const seeders: ClusterDaemon[] = [];
  const computeHosts = new Map<number, ComputeHost>();
  const running = new Set<ClusterDaemon>();
  const watch = ({ process, directory }: Member, host?: number): ClusterDaemon => {
    const daemon = { ...process, directory, host };
    running.add(daemon);
    void daemon.ended.catch(() => {}).then(() => running.delete(daemon)); // the exit status is irrelevant here
    return daemon;
  };
  const launchOn = ({ prefix }: Place, name: string, hostName: string): Launch => ({
    prefix: [...prefix, ...withHostName(hostName)],
    logFile: join(directory, name, 'daemon.log'),
  });
  let isComplete = false;
  const bootstrap = (): readonly string[] => {
    // Every node stays connected to its bootstrap peers, so use nodes as bootstrap peers only if there is no seeder.
    const isSeederEnough = seeders.length > 0 && !isComplete;
    const hosts = isSeederEnough ? [] : nodes.filter((node) => node !== undefined).slice(0, BOOTSTRAP_HOSTS);
    return [...seeders, ...hosts].flatMap(({ address }) => ['--bootstrap', address]);
  };
  const addHost = (host: number): Promise<ComputeHost> => {
    const name = `n${host}`;
    const place = placeOf(network, host);
    const instances = context.instancesOf?.(host);
    const misbehavior = misbehaviors.get(host);
    const malicious = { command: [maliciousBundle], env: { PATH: process.env.PATH, QUARRY_MISBEHAVIOR: misbehavior } };
    const logFile = join(directory, `writer-${host}.log`);
    return createHost(cluster, name, {
      glanceUrl: glance.url,
      gateway: gatewayAddress,
      flags: nodeFlags(storm, { host, address: place.address, origin }),
      launch: { ...launchOn(place, name, place.name), ...(misbehavior && malicious) },
      ...(instances && { instances, writer: { novaUrl: `${glance.url}/v2.1`, prefix: place.prefix, logFile } }),
    });
  };
  const startNode: LoadTestCluster['startNode'] = async (host) => {
    const computeHost = computeHosts.get(host) ?? (await addHost(host));
    if (computeHost.isNodeRunning()) await computeHost.node().kill(); // a `kill` fault may still be in progress
    await computeHost.start(bootstrap());
    computeHosts.set(host, computeHost);
    nodes[host] = watch(computeHost.node(), host);
    return nodes[host];
  };

  // The default cache size can exceed the free space here, which would trigger a warning in the console.
  const { bavail, bsize } = await statfs(directory);
  const cacheSize = ['--cache-size', `${Math.ceil((bavail * bsize) / 2 / 2 ** 20)}MiB`];
  const policy = await writePolicy(context);
  for (let index = 0; index < options.seeders; index += 1) {
    const name = `s${index}`;
    const at = { index, address: network.origin.address };
    const seeder = await startGlanceSeeder(cluster, glance.url, {
      name,
      token: glance.token,
      images: options.seeded,
      listen: seederListenOf(at),
      flags: [...seederFlags(storm, at), ...policy, ...cacheSize, ...bootstrap()],
      launch: launchOn(network.origin, name, name),
    });
    seeders.push(watch(seeder.member()));
  }
  const hosts = [...nodes.keys()];
  for (const host of hosts.splice(0, seeders.length > 0 ? 0 : BOOTSTRAP_HOSTS)) await startNode(host);
  const slots = createSemaphore(CONCURRENT_STARTS);
  await Promise.all(
    hosts.map(async (host) => {
      await slots.run(() => startNode(host), context);
      const started = nodes.filter((node) => node !== undefined).length;
      (started === nodes.length ? note : context.progress)(`${started} of ${nodes.length} nodes have started`);
    }),
  );
  isComplete = true;
  await awaitCluster(context, [...seeders, ...nodes.filter((node) => node !== undefined)]);
  const writers = context.instancesOf
    ? [...computeHosts].map(([host, services]) => ({ pid: services.writer().pid, host }))
    : [];
  const processes = (): WatchedProcess[] => Array.from(running, ({ pid, host }) => ({ pid, host }));
  return { nodes, seeders, bundle, startNode, processes, writers };
}

/**
 * Writes a policy that stops the seeders from reading images in advance, for scenarios in which images must still be
 * unread when the storm starts. Resolves to the flags that select it.
 */
async function writePolicy({ storm, directory }: Pick<RunContext, 'storm' | 'directory'>): Promise<readonly string[]> {
  if (!storm.images.some(({ isUnread }) => isUnread)) return [];
  const file = join(directory, 'policy.toml');
  await writeFile(file, '[[rule]]\nname = "all"\naction = "on-request"\n');
  return ['--watch-policy', file];
}

/**
 * Returns a command prefix that gives the command its own host name, so that the console shows the scenario's host
 * names.
 */
function withHostName(name: string): readonly string[] {
  return ['unshare', '--uts', 'sh', '-c', 'hostname "$0"; exec "$@"', name];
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
 * @throws PartError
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
