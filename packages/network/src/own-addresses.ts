/**
 * Selects the addresses that a host announces. A hypervisor can have hundreds, most of which other hosts cannot reach.
 */
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { isIP } from 'node:net';
import type { Socket } from 'node:net';
import { hostname, networkInterfaces } from 'node:os';
import type { Libp2p, Listener } from '@libp2p/interface';
import { moveToFront, resolveName, setRecent } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { waitAtMost } from './deadlines.ts';

/** Bridges and virtual interfaces of containers and VMs. Their addresses are identical on many hosts. */
const VIRTUAL = /^(docker|virbr|veth|vnet|tap|qbr|qv[bo]|cali|cni|flannel|kube-|lxc|lxd|podman|br-[0-9a-f]{12}$)/;
const LOCAL = /^(127\.|::1$|169\.254\.|fe[89ab].:)/i;
const MAX_REMOTE_HOSTS = 4096;
/** Limits the length of a join token, which operators copy by hand. */
const MAX_IN_TOKEN = 8;
const LOOKUP_MS = 2000;
/** Addresses reserved for documentation (RFC 5737, RFC 3849), which only a default route matches. */
const REMOTE_ADDRESSES = ['203.0.113.1', '2001:db8:ffff::1'];

type Interfaces = Readonly<Record<string, readonly { readonly address: string }[] | undefined>>;

const hostOf = (multiaddr: string): string => multiaddr.split('/')[2] ?? '';

/**
 * Returns the multiaddrs that other hosts are most likely to reach, best first. `proven` lists IP addresses that are
 * known to work. The result alternates between IP versions and between interfaces, so that an interface with many
 * addresses does not crowd out the others. Virtual interfaces are used only if there is nothing better, and loopback
 * addresses only as a last resort.
 */
export function mostUseful(
  addresses: readonly string[],
  interfaces: Interfaces,
  proven: ReadonlySet<string>,
): string[] {
  const names = new Map(
    Object.entries(interfaces).flatMap(([name, own = []]) => own.map(({ address }) => [address, name] as const)),
  );
  const working = new Set([...proven].map((host) => names.get(host)));
  const counts = new Map<string, number>();
  const nextTurn = (group: string): number => counts.set(group, (counts.get(group) ?? 0) + 1).get(group) ?? 0;
  const ranked = addresses.map((address) => {
    const host = hostOf(address);
    const name = names.get(host) ?? host;
    if (LOCAL.test(host)) return { address, kind: 2, turn: 0 };
    if (proven.has(host)) return { address, kind: 0, turn: -1 };
    const turn = nextTurn(`${name} ${isIP(host)}`) - (working.has(name) ? 0.5 : 0);
    return { address, kind: Number(VIRTUAL.test(name)), turn };
  });
  const best = ranked.reduce((least, { kind }) => Math.min(least, kind), Infinity);
  return ranked
    .filter(({ kind }) => kind === best)
    .sort((a, b) => a.turn - b.turn)
    .map(({ address }) => ({ address, turn: nextTurn(`${isIP(hostOf(address))}`) }))
    .sort((a, b) => a.turn - b.turn)
    .map(({ address }) => address);
}

/**
 * Returns a function that lists this host's current multiaddrs. Call this before the node starts. libp2p's own list is
 * unsuitable because it omits public addresses until a service on the internet has confirmed them.
 */
export function watchOwnAddresses(node: Libp2p, announce: readonly string[]): () => string[] {
  if (announce.length > 0) return () => node.getMultiaddrs().map(String);
  const listeners: Listener[] = [];
  /**
   * The local IP address of the latest connection with each remote address. Keyed by remote address, so that one remote
   * host can mark only one local address as working.
   */
  const used = new Map<string, string>();
  node.addEventListener('transport:listening', ({ detail }) => listeners.push(detail));
  node.addEventListener('connection:open', ({ detail }) => {
    // libp2p has no public API for a connection's local address.
    const { localAddress, remoteAddress } = (detail as { maConn?: { socket?: Socket } }).maConn?.socket ?? {};
    if (localAddress && remoteAddress && localAddress !== remoteAddress)
      setRecent(used, remoteAddress, localAddress, MAX_REMOTE_HOSTS);
  });
  return () => {
    const bound = listeners.flatMap((listener) => listener.getAddrs()).map(String);
    const all = bound.map((address) => `${address}/p2p/${node.peerId.toString()}`);
    return mostUseful(all, networkInterfaces(), new Set(used.values()));
  };
}

/**
 * Selects which of this host's addresses to put in a join token. No host may have connected yet, so the best guesses
 * are the addresses that the hostname resolves to, and the source addresses used to reach `neighbors` (hostnames or IP
 * addresses) and the default gateways. If the hostname resolves to this host, a /dns address is appended too, because a
 * name keeps working after an IP address changes.
 */
export async function addressesForNewHosts(
  addresses: readonly string[],
  { neighbors, clock }: { readonly neighbors: readonly string[]; readonly clock: Clock },
): Promise<string[]> {
  const resolve = async (name: string): Promise<string[]> => {
    // Ignore names that do not resolve, because they are only hints.
    const found = await waitAtMost(clock, LOOKUP_MS, resolveName(name, { isConfigured: true })).catch(() => undefined);
    return (found ?? []).map(({ address }) => address);
  };
  const name = hostname();
  const [named = [], ...others] = await Promise.all([name, ...neighbors].map(resolve));
  const likely = new Set([...named, ...(await Promise.all([...others.flat(), ...REMOTE_ADDRESSES].map(sourceFor)))]);
  const chosen = moveToFront(addresses, (address) => likely.has(hostOf(address)));
  const own = addresses.find((address) => named.includes(hostOf(address)) && !LOCAL.test(hostOf(address)));
  return [...chosen.slice(0, MAX_IN_TOKEN), ...(own ? [own.replace(/^\/ip.\/[^/]+/, `/dns/${name}`)] : [])];
}

/**
 * Returns the source address that the kernel would use for a destination, or '' if there is no route. Sends no packets.
 */
async function sourceFor(destination: string): Promise<string> {
  const socket = createSocket(isIP(destination) === 6 ? 'udp6' : 'udp4');
  try {
    socket.connect(9, destination);
    await once(socket, 'connect');
    return socket.address().address;
  } catch {
    return ''; // no route to the destination
  } finally {
    socket.close();
  }
}
