import { MAX_RESPONSIVE_HOSTS } from '@quarry/rig';
import type { Storm } from '@quarry/scenario';
import { glanceSeederArgs } from './glance-seeder.ts';

/** The gateway's address on every host, as set in Nova's `[glance] endpoint_override`. */
const gatewayAddress = '127.0.0.1:9292';
export const gatewayUrl: string = `http://${gatewayAddress}`;

/** Limit on concurrent Glance reads if the scenario does not set one. Matches deploy/examples/seeder.toml. */
export const defaultReads = 8;

/** Settings shared by all daemons in a load test. */
export interface ClusterPlan {
  readonly storm: Storm;
  readonly glanceUrl: string;
  readonly keyFile: string;
  readonly tokenFile: string;
  /** The seeders' policy file. If undefined, the default rules apply. */
  readonly policyFile?: string | undefined;
  /** Whether nodes use Glance as their origin, with their own token. Required for `quarry fetch`. */
  readonly hasOrigin?: boolean | undefined;
}

export interface DaemonPlan {
  /** Holds the daemon's data and control socket. */
  readonly directory: string;
  readonly address: string;
  /** Multiaddrs of the bootstrap peers. */
  readonly bootstrap: readonly string[];
}

const PORT = 4747;
/**
 * How long a seeder that is shutting down may keep sending data to peers. 30 s is not enough, because the test links
 * are much slower than real ones.
 */
const DRAIN = '10m';
/** All seeders share one address, so each gets its own port range. A seeder uses two ports of its range. */
const PORTS_PER_SEEDER = 10;

/**
 * Returns a longer `gateway.stallMs` and `limits.giveUpMs`, in seconds, for hosts that get only a small share of a CPU.
 * Returns undefined if the defaults suffice.
 */
export function stallSecondsFor({ hosts }: Storm): number | undefined {
  return hosts.length > MAX_RESPONSIVE_HOSTS ? 4 * hosts.length : undefined;
}

/** Returns the command-line arguments of a host's node daemon. */
export function nodeArgs(
  cluster: ClusterPlan,
  { host, ...plan }: DaemonPlan & { readonly host: number },
): readonly string[] {
  const { storm, glanceUrl } = cluster;
  const stallSeconds = stallSecondsFor(storm);
  const { zone, upBytesPerSecond, downBytesPerSecond } = storm.hosts[host] ?? missing(host);
  return [
    ['node'],
    commonArgs(cluster, plan, PORT),
    ['--gateway', gatewayAddress, '--glance', glanceUrl],
    cluster.hasOrigin
      ? ['--origin', 'glance', '--origin-url', glanceUrl, '--origin-token-file', cluster.tokenFile]
      : [],
    ['--link-rate', rateText(Math.min(upBytesPerSecond, downBytesPerSecond))],
    stallSeconds === undefined ? [] : ['--gateway-stall', '--give-up'].flatMap((flag) => [flag, `${stallSeconds}s`]),
    storm.zones.length > 1 ? ['--zone', storm.zones[zone]?.name ?? `zone ${zone}`] : [],
  ].flat();
}

/** Returns the command-line arguments of a seeder. `images` lists the IDs of the images to read from Glance. */
export function seederArgs(
  cluster: ClusterPlan,
  { index, images, ...plan }: DaemonPlan & { readonly index: number; readonly images: readonly string[] },
): readonly string[] {
  const { storm, policyFile } = cluster;
  const replicas = storm.images.find(({ replicaHosts }) => replicaHosts)?.replicaHosts?.length;
  return [
    ['seed', ...images],
    commonArgs(cluster, plan, PORT + index * PORTS_PER_SEEDER),
    glanceSeederArgs(cluster.glanceUrl, cluster.tokenFile),
    policyFile === undefined ? [] : ['--watch-policy', policyFile],
    ['--link-rate', rateText(storm.origin.bytesPerSecond), '--drain', DRAIN],
    replicas === undefined ? [] : ['--shelved-replicas', String(replicas)],
    storm.zones.length > 1 ? ['--zone', 'store'] : [],
  ].flat();
}

function commonArgs(
  { storm, keyFile }: ClusterPlan,
  { directory, address, bootstrap }: DaemonPlan,
  port: number,
): readonly string[] {
  const { budgetBytesPerSecond, budgetReads } = storm.origin;
  return [
    ['--json', '--data', directory, '--cluster-key-file', keyFile],
    ['--listen', `/ip4/${address}/tcp/${port}`, '--bulk-listen', `/ip4/${address}/tcp/${port + 1}`],
    bootstrap.flatMap((member) => ['--bootstrap', member]),
    budgetBytesPerSecond === Infinity ? [] : ['--origin-rate', rateText(budgetBytesPerSecond)],
    ['--origin-reads', String(budgetReads === Infinity ? defaultReads : budgetReads)],
  ].flat();
}

/** Rounds the rate, because `parseRate` expects a whole number of bits. */
function rateText(bytesPerSecond: number): string {
  return bytesPerSecond === Infinity ? 'unlimited' : `${Math.round(bytesPerSecond * 8)}bit/s`;
}

function missing(host: number): never {
  throw new TypeError(`the scenario has no host ${host}`);
}
