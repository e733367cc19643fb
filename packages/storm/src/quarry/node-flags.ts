import type { Storm } from '@quarry/scenario';
import { MAX_PROMPT_HOSTS } from '../network/test-network.ts';
import { glanceSeederWords } from './glance-seeder.ts';

/** Address of the gateway on each host: Nova's `[glance] endpoint_override`. */
const gatewayAddress = '127.0.0.1:9292';
export const gatewayUrl: string = `http://${gatewayAddress}`;

/** Maximum number of reads from Glance at the same time if the scenario has none, as in deploy/examples/seeder.toml. */
export const defaultReads = 8;

/** The same for all daemons of a storm. */
export interface ClusterPlan {
  readonly storm: Storm;
  readonly glanceUrl: string;
  readonly keyFile: string;
  readonly tokenFile: string;
  /** Rules of the seeders. Undefined: the default rules. */
  readonly policyFile?: string | undefined;
  /** Nodes have Glance as their origin, with a token of their own. `quarry fetch` needs that. */
  readonly hasOrigin?: boolean | undefined;
}

export interface DaemonPlan {
  /** Contains the data and the control socket. */
  readonly directory: string;
  readonly address: string;
  /** Multiaddrs of peers to contact first. */
  readonly bootstrap: readonly string[];
}

const PORT = 4747;
/**
 * Time that a leaving seeder has to finish its uploads. The links are much slower than real ones, so 30 s are not
 * enough.
 */
const DRAIN = '10m';
/** All seeders have the same address. Each uses two ports. */
const PORTS_PER_SEEDER = 10;

/** `gateway.stallMs` and `limits.giveUpMs` for hosts with a small share of a processor. Undefined: the defaults. */
export function stallSecondsFor({ hosts }: Storm): number | undefined {
  return hosts.length > MAX_PROMPT_HOSTS ? 4 * hosts.length : undefined;
}

/** Arguments of the daemon on a host. */
export function nodeWords(
  cluster: ClusterPlan,
  { host, ...plan }: DaemonPlan & { readonly host: number },
): readonly string[] {
  const { storm, glanceUrl } = cluster;
  const stallSeconds = stallSecondsFor(storm);
  const { zone, upBytesPerSecond, downBytesPerSecond } = storm.hosts[host] ?? missing(host);
  return [
    ['node'],
    commonWords(cluster, plan, PORT),
    ['--gateway', gatewayAddress, '--glance', glanceUrl],
    cluster.hasOrigin
      ? ['--origin', 'glance', '--origin-url', glanceUrl, '--origin-token-file', cluster.tokenFile]
      : [],
    ['--link-rate', rateText(Math.min(upBytesPerSecond, downBytesPerSecond))],
    stallSeconds === undefined ? [] : ['--gateway-stall', '--give-up'].flatMap((flag) => [flag, `${stallSeconds}s`]),
    storm.zones.length > 1 ? ['--zone', storm.zones[zone]?.name ?? `zone ${zone}`] : [],
  ].flat();
}

/** Arguments of a seeder, which reads `images` (ids) from Glance. */
export function seederWords(
  cluster: ClusterPlan,
  { index, images, ...plan }: DaemonPlan & { readonly index: number; readonly images: readonly string[] },
): readonly string[] {
  const { storm, policyFile } = cluster;
  return [
    ['seed', ...images],
    commonWords(cluster, plan, PORT + index * PORTS_PER_SEEDER),
    glanceSeederWords(cluster.glanceUrl, cluster.tokenFile),
    policyFile === undefined ? [] : ['--watch-policy', policyFile],
    ['--link-rate', rateText(storm.origin.bytesPerSecond), '--drain', DRAIN],
    storm.zones.length > 1 ? ['--zone', 'store'] : [],
  ].flat();
}

function commonWords(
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

/** `parseRate` reads whole bits. */
function rateText(bytesPerSecond: number): string {
  return bytesPerSecond === Infinity ? 'unlimited' : `${Math.round(bytesPerSecond * 8)}bit/s`;
}

function missing(host: number): never {
  throw new TypeError(`the storm has no host ${host}`);
}
