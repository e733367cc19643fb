/** Which of its addresses a host gives to others. A hypervisor may have hundreds, and most of them lead nowhere. */
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { isIP } from 'node:net';
import type { Socket } from 'node:net';
import { hostname, networkInterfaces } from 'node:os';
import type { Libp2p, Listener } from '@libp2p/interface';
import { moveToFront, resolveName, setRecent } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { waitAtMost } from './deadlines.ts';

/** Bridges and cables of containers and virtual machines. Their addresses are the same on many hosts. */
const VIRTUAL = /^(docker|virbr|veth|vnet|tap|qbr|qv[bo]|cali|cni|flannel|kube-|lxc|lxd|podman|br-[0-9a-f]{12}$)/;
const LOCAL = /^(127\.|::1$|169\.254\.|fe[89ab].:)/i;
const MAX_REMOTE_HOSTS = 4096;
/** People copy a join token by hand. */
const MAX_IN_TOKEN = 8;
const LOOKUP_MS = 2000;
/** Addresses for documentation (RFC 5737, RFC 3849). Only a default route leads there. */
const REMOTE_ADDRESSES = ['203.0.113.1', '2001:db8:ffff::1'];

type Interfaces = Readonly<Record<string, readonly { readonly address: string }[] | undefined>>;

const hostOf = (multiaddr: string): string => multiaddr.split('/')[2] ?? '';

/**
 * The multiaddrs that other hosts can most likely use, the best first. `proven` are IP addresses that are known to
 * work. The IP versions take turns, and so do the interfaces, so that one with many addresses hides no other.
 * Addresses of virtual interfaces count only if there are no better ones, and after them loopback addresses. Pure.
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
 * Returns a function that lists the multiaddrs of this host as they are now. Call it before the node starts. The list
 * of libp2p is of no use, because it omits public addresses until a service on the internet has confirmed them.
 */
export function watchOwnAddresses(node: Libp2p, announce: readonly string[]): () => string[] {
  if (announce.length > 0) return () => node.getMultiaddrs().map(String);
  const listeners: Listener[] = [];
  /** The local IP address of the last connection with each remote one. So one host proves only one address. */
  const used = new Map<string, string>();
  node.addEventListener('transport:listening', ({ detail }) => listeners.push(detail));
  node.addEventListener('connection:open', ({ detail }) => {
    // libp2p has no public way to the local address of a connection.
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
 * Chooses the addresses for a join token among those of this host. No host may have connected yet, so the best guesses
 * are the addresses of the host's name, and those from which it reaches `neighbours` (names or IP addresses) and its
 * default routers. The name itself comes last if it leads to this host: it still works when the address has changed.
 */
export async function addressesForNewHosts(
  addresses: readonly string[],
  { neighbours, clock }: { readonly neighbours: readonly string[]; readonly clock: Clock },
): Promise<string[]> {
  const resolve = async (name: string): Promise<string[]> => {
    // A name without an address gives no hint.
    const found = await waitAtMost(clock, LOOKUP_MS, resolveName(name, { isConfigured: true })).catch(() => undefined);
    return (found ?? []).map(({ address }) => address);
  };
  const name = hostname();
  const [named = [], ...others] = await Promise.all([name, ...neighbours].map(resolve));
  const likely = new Set([...named, ...(await Promise.all([...others.flat(), ...REMOTE_ADDRESSES].map(sourceFor)))]);
  const chosen = moveToFront(addresses, (address) => likely.has(hostOf(address)));
  const own = addresses.find((address) => named.includes(hostOf(address)) && !LOCAL.test(hostOf(address)));
  return [...chosen.slice(0, MAX_IN_TOKEN), ...(own ? [own.replace(/^\/ip.\/[^/]+/, `/dns/${name}`)] : [])];
}

/** The local IP address that the kernel would use for a destination. Sends no packet. Empty if there is no route. */
async function sourceFor(destination: string): Promise<string> {
  const socket = createSocket(isIP(destination) === 6 ? 'udp6' : 'udp4');
  try {
    socket.connect(9, destination);
    await once(socket, 'connect');
    return socket.address().address;
  } catch {
    return ''; // there is no route to the destination
  } finally {
    socket.close();
  }
}
