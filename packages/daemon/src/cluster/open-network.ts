/** Starts libp2p and loads the keys that it needs. This module is part of the composition root. */
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { exists, silentLogger, systemClock, systemRandom } from '@quarry/runtime';
import type { Clock, Lifecycle, Logger, Random, AbortOptions } from '@quarry/runtime';
import {
  addressesForNewHosts,
  certify,
  createIdentity,
  createLibp2pNetwork,
  encodeJoinToken,
  fingerprintOf,
  generateClusterKey,
  loadClusterKey,
  loadHostKey,
  openCertificate,
  parsePeerId,
  redeemTicket,
  saveClusterKey,
  SwarmError,
} from '@quarry/network';
import type { ClusterKey, Credentials, Identity, JoinToken, Libp2pNetwork, NetworkDeps, Role } from '@quarry/network';
import { hostKeyFileOf } from '../config/config.ts';
import type { Config } from '../config/config.ts';

export interface OpenNetworkDeps extends Credentials, Pick<NetworkDeps, 'onClone'> {
  readonly clusterKey: ClusterKey | undefined;
  readonly banned: readonly { readonly peer: string }[];
  /** Whether a peer that is not banned is allowed to connect. */
  readonly admits: (peer: string) => boolean;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
}

const GUEST_MS = 60_000;

/**
 * Opens the network and registers it with `lifecycle`, which closes it even if startup fails. Rejects with a coded
 * error if it cannot listen.
 */
export async function openNetwork(
  config: Config,
  { clusterKey, banned, ...deps }: OpenNetworkDeps,
  lifecycle: Lifecycle,
): Promise<Libp2pNetwork> {
  const { listen, announce, bootstrap } = config.network;
  const network = await createLibp2pNetwork(deps, {
    listen,
    announce,
    bootstrap,
    banned: banned.map(({ peer }) => parsePeerId(peer)),
  });
  lifecycle.onClose('the network', () => network.close());
  // A host never dials its own peer ID, so if this host is a clone of its bootstrap peer, the two never connect and the
  // clone goes undetected. To expose the duplicate ID, a temporary guest peer connects to both.
  const own = network.addresses();
  const possibleClones = bootstrap.filter(
    (address) => address.endsWith(`/p2p/${network.peerId}`) && !own.includes(address),
  );
  if (clusterKey && own.length > 0 && possibleClones.length > 0) {
    const { clock, random } = deps;
    const guest = await createLibp2pNetwork(
      { ...(await certifyGuest(clusterKey)), clock, random, logger: silentLogger },
      { bootstrap: [...own.slice(0, 1), ...possibleClones].map((address) => address.replace(/\/p2p\/.*/, '')) },
    );
    const cancel = clock.after(GUEST_MS, () => void guest.close());
    lifecycle.onClose('clone detection', () => {
      cancel();
      return guest.close();
    });
  }
  return network;
}

/** Creates credentials for a short-lived guest peer. A guest opens no tracker session, so it never counts as a host. */
async function certifyGuest(clusterKey: ClusterKey): Promise<Credentials> {
  return await certify(await createIdentity(systemRandom), { role: 'node', name: 'guest', zone: '' }, clusterKey);
}

export { createIdentity, createJoinTickets, encodeHostKey, parseJoinToken, roleOfTicket } from '@quarry/network';
export type { JoinToken } from '@quarry/network';

/** Creates the token that other hosts use to join this seeder's cluster. */
export async function createJoinToken(config: Config, { addresses, ...token }: JoinToken): Promise<string> {
  // Compute hosts can reach Glance, so prefer addresses on the same network as Glance.
  const neighbors = [URL.parse(config.origin.url)?.hostname.replace(/^\[|\]$/g, '') ?? []].flat();
  const chosen = await addressesForNewHosts(addresses, { neighbors, clock: systemClock });
  return encodeJoinToken({ ...token, addresses: chosen });
}

const CONNECT_WITHIN_MS = 4000;

/** What a seeder returns in exchange for a join token. */
export type Admission =
  (Credentials & { readonly isWaiting: boolean }) | { readonly cluster: Uint8Array; readonly clusterKey: string };

/** Redeems a join token. Rejects with the same errors as a dial, or with SWARM_BAD_IDENTITY if the seeder refuses. */
export async function fetchAdmission(
  token: JoinToken,
  host: { readonly identity: Identity; readonly name: string; readonly zone: string },
  options: AbortOptions & { readonly clock: Clock },
): Promise<Admission> {
  const answer = await redeemTicket(token, host, { ...options, timeoutMs: CONNECT_WITHIN_MS });
  const { cluster, clusterKey } = answer;
  if (cluster && clusterKey !== undefined) return { cluster, clusterKey };
  const certificate = cluster && answer.certificate && openCertificate(answer.certificate, cluster);
  if (!certificate) throw new SwarmError('SWARM_BAD_MESSAGE', 'the seeder did not send a valid certificate');
  return { identity: host.identity, certificate, cluster, isWaiting: answer.isWaiting === true };
}

/** The keys that a daemon would use: either `joined` or `clusterKey`, loaded from the file at `path`. */
export interface FoundKeys {
  readonly path: string;
  readonly cluster: Uint8Array;
  readonly joined?: Credentials;
  readonly clusterKey?: ClusterKey;
}

/**
 * Loads this host's keys. Resolves to undefined if the host has not joined a cluster, and rejects with
 * SWARM_BAD_IDENTITY if a daemon would reject the key file.
 */
export async function findKeys(config: Config, role: Role | undefined): Promise<FoundKeys | undefined> {
  const joined = role === 'seeder' ? undefined : await loadHostKey(hostKeyFileOf(config));
  if (joined) return { path: hostKeyFileOf(config), cluster: joined.cluster, joined };
  const clusterKey = await loadClusterKey(config.network.clusterKeyFile);
  return clusterKey && { path: config.network.clusterKeyFile, cluster: clusterKey.publicKey, clusterKey };
}

/** Lets `quarry doctor` validate keys in the same way as the daemon. Never returns secrets. */
export interface KeyReader {
  /** Resolves to undefined if the host has not joined a cluster. Rejects if a daemon would reject the key file. */
  readonly describe: (
    config: Config,
    role: Role | undefined,
  ) => Promise<{ readonly path: string; readonly fingerprint: string; readonly hasClusterKey: boolean } | undefined>;
  /**
   * Tests the connection to a peer through one of its multiaddrs, and rejects if it fails. Use this only while no
   * daemon is running.
   */
  readonly connect: (
    addresses: string[],
    config: Config,
    options: AbortOptions & { readonly clock: Clock },
  ) => Promise<void>;
}

export const keyReader: KeyReader = {
  async describe(config, role) {
    const keys = await findKeys(config, role);
    const hasClusterKey = await exists(config.network.clusterKeyFile);
    return keys && { path: keys.path, fingerprint: fingerprintOf(keys.cluster), hasClusterKey };
  },
  async connect(addresses, config, { clock, signal }) {
    const { joined, clusterKey } = (await findKeys(config, undefined)) ?? {};
    const credentials = clusterKey ? await certifyGuest(clusterKey) : joined;
    if (!credentials) throw new SwarmError('SWARM_BAD_IDENTITY', 'this host has not joined a cluster');
    const network = await createLibp2pNetwork(
      { ...credentials, clock, random: systemRandom, logger: silentLogger },
      { dialTimeoutMs: CONNECT_WITHIN_MS },
    );
    try {
      await network.dialBootstrap(addresses, { signal });
    } finally {
      await network.close();
    }
  },
};

/** Generates and saves a cluster key. Never overwrites an existing file. */
export async function writeClusterKey(path: string): Promise<void> {
  await saveClusterKey(path, generateClusterKey(systemRandom));
}

/**
 * Returns the link speed of the default route's interface in bytes per second, read from `/proc/net/route` and
 * `/sys/class/net/<interface>/speed` (in Mbit/s) on Linux. Returns undefined if there is no default route, or if the
 * interface does not report a speed, as with virtual interfaces.
 * @param root directory that contains `proc` and `sys`
 */
export async function findLinkSpeed(root: string = '/'): Promise<number | undefined> {
  const name = await defaultInterface(root);
  if (name === undefined || !/^[\w.:@-]+$/.test(name)) return undefined;
  const mbits = Number((await textOf(join(root, 'sys/class/net', name, 'speed')))?.trim() || Number.NaN);
  return mbits > 0 ? (mbits * 1e6) / 8 : undefined;
}

/** Returns the interface of the default route with the lowest metric, preferring IPv4 to IPv6. */
async function defaultInterface(root: string): Promise<string | undefined> {
  const v4 = (await rowsOf(join(root, 'proc/net/route')))
    .filter(([, destination, , , , , , mask]) => destination === '00000000' && mask === '00000000')
    .map(([name, , , , , , metric]) => ({ name, metric: Number(metric) }));
  const v6 = (await rowsOf(join(root, 'proc/net/ipv6_route')))
    .filter(
      ([destination, length, , , , , , , , name]) =>
        /^0{32}$/.test(destination ?? '') && length === '00' && name !== 'lo',
    )
    .map((row) => ({ name: row[9], metric: Number.parseInt(row[5] ?? '', 16) }));
  const [first] = (v4.length > 0 ? v4 : v6).toSorted((a, b) => a.metric - b.metric);
  return first?.name;
}

async function rowsOf(path: string): Promise<string[][]> {
  const text = (await textOf(path)) ?? '';
  return text.split('\n').map((line) => line.trim().split(/\s+/));
}

async function textOf(path: string): Promise<string | undefined> {
  try {
    return await readFile(path, 'utf8');
  } catch {
    return undefined; // not Linux, or EINVAL from an interface that reports no speed
  }
}
