/** Opens libp2p, and reads the keys that it needs. Part of the composition root. */
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { silentLogger, systemClock, systemRandom } from '@quarry/runtime';
import type { Clock, Lifecycle, Logger, Random, AbortOptions } from '@quarry/runtime';
import {
  addressesForNewHosts,
  createIdentity,
  createLibp2pNetwork,
  encodeJoinToken,
  generateClusterKey,
  loadClusterKey,
  parseClusterKey,
  parsePeerId,
  readClusterKey,
  redeemTicket,
  saveClusterKey,
} from '@quarry/network';
import type { ClusterKey, Identity, JoinToken, Libp2pNetwork, NetworkDeps } from '@quarry/network';
import type { Config } from '../config/config.ts';

export interface OpenNetworkDeps extends Pick<NetworkDeps, 'identityRank' | 'onClone'> {
  readonly identity: Identity;
  readonly clusterKey: ClusterKey;
  readonly banned: readonly { readonly peer: string }[];
  /** Whether a peer that is not banned may connect. */
  readonly admits: (peer: string) => boolean;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
}

const GUEST_MS = 60_000;

/** Opens the network. The lifecycle closes it, also after an error. Rejects with a coded error if it cannot listen. */
export async function openNetwork(
  config: Config,
  { identity, clusterKey, banned, ...base }: OpenNetworkDeps,
  lifecycle: Lifecycle,
): Promise<Libp2pNetwork> {
  const { listen, announce, bootstrap } = config.network;
  const network = await createLibp2pNetwork(
    { ...base, identity, clusterKey },
    { listen, announce, bootstrap, banned: banned.map(({ peer }) => parsePeerId(peer)) },
  );
  lifecycle.onClose('the network', () => network.close());
  // A host does not dial its own peer id, so a clone of its bootstrap peer would stay alone. A guest connects to both.
  const own = network.addresses();
  const namesakes = bootstrap.filter(
    (address) => address.endsWith(`/p2p/${identity.peerId}`) && !own.includes(address),
  );
  if (own.length > 0 && namesakes.length > 0) {
    const { clock, random } = base;
    const guest = await createLibp2pNetwork(
      { identity: await createIdentity(random), clusterKey, clock, random, logger: silentLogger },
      { bootstrap: [...own.slice(0, 1), ...namesakes].map((address) => address.replace(/\/p2p\/.*/, '')) },
    );
    const cancel = clock.after(GUEST_MS, () => void guest.close());
    lifecycle.onClose('the search for a clone', () => (cancel(), guest.close()));
  }
  return network;
}

export { createJoinTickets, parseJoinToken, readClusterKey } from '@quarry/network';
export type { JoinToken } from '@quarry/network';

/** The token with which other hosts join the cluster of this seeder. */
export async function createJoinToken(config: Config, { addresses, ...token }: JoinToken): Promise<string> {
  // Compute hosts reach Glance, so its network is likely theirs.
  const neighbours = [URL.parse(config.origin.url)?.hostname.replace(/^\[|\]$/g, '') ?? []].flat();
  const chosen = await addressesForNewHosts(addresses, { neighbours, clock: systemClock });
  return encodeJoinToken({ ...token, addresses: chosen });
}

/** A connection attempt that takes longer than this has failed. */
const CONNECT_WITHIN_MS = 4000;

/** Gets the cluster key from the seeder of a token. Rejects like `tryToConnect`, or because the token has ended. */
export async function fetchClusterKey(
  token: JoinToken,
  options: AbortOptions & { readonly clock: Clock },
): Promise<string> {
  return await redeemTicket(token, { ...options, timeoutMs: CONNECT_WITHIN_MS });
}

/**
 * Connects to a seeder like a new host does, and disconnects. If no address works, rejects with
 * the error that says most about the reason: another cluster key, then another peer id, then the rest.
 */
export async function tryToConnect(
  { addresses, clusterKey }: { readonly addresses: readonly string[]; readonly clusterKey: string },
  { clock, signal }: AbortOptions & { readonly clock: Clock },
): Promise<void> {
  const network = await createLibp2pNetwork(
    {
      identity: await createIdentity(systemRandom),
      clusterKey: parseClusterKey(clusterKey),
      clock,
      random: systemRandom,
      logger: silentLogger,
    },
    { dialTimeoutMs: CONNECT_WITHIN_MS },
  );
  try {
    await network.dialAddress(addresses, { signal });
  } finally {
    await network.close();
  }
}

/** Checks keys and peer ids like a daemon does, for `quarry doctor`. Never returns secrets. */
export interface KeyReader {
  /** Fingerprint of the cluster key in a file. Rejects if a daemon would refuse the file. */
  readonly fingerprint: (path: string) => Promise<string>;
  readonly isPeerId: (text: string) => boolean;
  /** Connects to one of the multiaddrs of a peer with the cluster key in the file, and disconnects. Rejects if not. */
  readonly connect: (
    addresses: string[],
    keyFile: string,
    options: AbortOptions & { readonly clock: Clock },
  ) => Promise<void>;
}

export const keyReader: KeyReader = {
  fingerprint: async (path) => (await loadClusterKey(path)).fingerprint,
  async connect(addresses, keyFile, options) {
    await tryToConnect({ addresses, clusterKey: await readClusterKey(keyFile) }, options);
  },
  isPeerId(text) {
    try {
      parsePeerId(text);
      return true;
    } catch {
      return false; // the parser refuses only malformed text
    }
  },
};

/** Creates a cluster key. Never replaces an existing file. */
export async function writeClusterKey(path: string): Promise<void> {
  await saveClusterKey(path, generateClusterKey(systemRandom));
}

/**
 * The speed in bytes per second of the interface of the default route, from Linux (`/proc/net/route`,
 * `/sys/class/net/<interface>/speed` in Mbit/s). Undefined without such a route, or if the interface does not know its
 * speed, as virtual ones.
 * @param root directory that contains `proc` and `sys`
 */
export async function findLinkSpeed(root: string = '/'): Promise<number | undefined> {
  const name = await defaultInterface(root);
  if (name === undefined || !/^[\w.:@-]+$/.test(name)) return undefined;
  const mbits = Number((await textOf(join(root, 'sys/class/net', name, 'speed')))?.trim() || Number.NaN);
  return mbits > 0 ? (mbits * 1e6) / 8 : undefined;
}

/** The default route with the lowest metric, IPv4 before IPv6. */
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
    return undefined; // not Linux, or an interface that has no speed: reading it fails with EINVAL
  }
}
