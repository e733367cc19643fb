import { MAX_RESPONSIVE_HOSTS } from '@quarry/rig';
import type { Storm } from '@quarry/scenario';

/** The gateway's address on every host, as set in Nova's `[glance] endpoint_override`. */
export const gatewayAddress = '127.0.0.1:9292';
export const gatewayUrl: string = `http://${gatewayAddress}`;

/** Limit on concurrent Glance reads if the scenario does not set one. Matches deploy/examples/seeder.toml. */
export const defaultReads = 8;

interface NodePlace {
  readonly host: number;
  readonly address: string;
  /** Glance, if the node uses it as its origin. */
  readonly origin?: { readonly url: string; readonly tokenFile: string } | undefined;
}

interface SeederPlace {
  readonly index: number;
  readonly address: string;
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

/** Returns the flags that the scenario sets for a host's node. */
export function nodeFlags(storm: Storm, { host, address, origin }: NodePlace): readonly string[] {
  const stallSeconds = stallSecondsFor(storm);
  const { zone, upBytesPerSecond, downBytesPerSecond } = storm.hosts[host] ?? missing(host);
  return [
    ['--listen', `/ip4/${address}/tcp/${PORT}`],
    commonFlags(storm, address, PORT),
    origin ? ['--origin', 'glance', '--origin-url', origin.url, '--origin-token-file', origin.tokenFile] : [],
    ['--link-rate', rateText(Math.min(upBytesPerSecond, downBytesPerSecond))],
    stallSeconds === undefined ? [] : ['--gateway-stall', '--give-up'].flatMap((flag) => [flag, `${stallSeconds}s`]),
    storm.zones.length > 1 ? ['--zone', storm.zones[zone]?.name ?? `zone ${zone}`] : [],
  ].flat();
}

export function seederListenOf({ index, address }: SeederPlace): string {
  return `/ip4/${address}/tcp/${PORT + index * PORTS_PER_SEEDER}`;
}

/** Returns the flags that the scenario sets for a seeder, which polls Glance as in deploy/seeder.toml. */
export function seederFlags(storm: Storm, { index, address }: SeederPlace): readonly string[] {
  const replicas = storm.images.find(({ replicaHosts }) => replicaHosts)?.replicaHosts?.length;
  return [
    commonFlags(storm, address, PORT + index * PORTS_PER_SEEDER),
    ['--watch', '1m'],
    ['--link-rate', rateText(storm.origin.bytesPerSecond), '--drain', DRAIN],
    replicas === undefined ? [] : ['--shelved-replicas', String(replicas)],
    storm.zones.length > 1 ? ['--zone', 'store'] : [],
  ].flat();
}

function commonFlags(storm: Storm, address: string, port: number): readonly string[] {
  const { budgetBytesPerSecond, budgetReads } = storm.origin;
  return [
    ['--log-level', 'info', '--bulk-listen', `/ip4/${address}/tcp/${port + 1}`],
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
