import type { PeerId } from '@quarry/content';
import { createTokenBucket, setRecent } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { createLimitedConnections } from './limited-connections.ts';
import { createRequestLimit } from './peer-limits.ts';

/**
 * Decides when the handshakes of a port begin. Each costs milliseconds before the caller has proved anything. Laws:
 * - Handshakes that prove no certificate begin at a limited rate. So do the handshakes of a peer that connects again
 *   and again. All others are not limited.
 * - The hosts of the cluster take turns, however many addresses each has. Unknown addresses take turns among
 *   themselves, at a rate of their own. So more connections, addresses or keys do not keep a host of the cluster out.
 */
export interface HandshakeQueue {
  /** Calls `begin` or `drop` once, unless the connection has closed before its turn. */
  add(address: string, handshake: Handshake): void;
  /** Call it when a handshake from this address has proved a certificate. */
  noteCertified(address: string, peer: PeerId): void;
  setHosts(hosts: HostsByAddress): void;
  /** Drops the handshakes that wait. */
  close(): void;
}

interface Handshake {
  readonly isOpen: () => boolean;
  readonly begin: () => void;
  readonly drop: () => void;
}

/** For each IP address of the cluster, a name for the host or hosts that announce it. */
export type HostsByAddress = ReadonlyMap<string, string>;

/** The rate of each of the two lines. Together they take about a sixth of a slow core. */
const HANDSHAKES = { tokensPerSecond: 20, burst: 128 };
/** A peer opens up to twelve data connections at once, and replaces those of cancelled streams. */
const FREE_HANDSHAKES = { burst: 32, perSecond: 4 };
/** Maximum number of waiting connections in each line. */
const MAX_WAITING = 1024;
const MAX_PROVEN_ADDRESSES = 8192;

export function createHandshakeQueue(clock: Clock): HandshakeQueue {
  const known = createLine(clock);
  const unknown = createLine(clock);
  const isFree = createRequestLimit(clock, FREE_HANDSHAKES);
  /** A host behind NAT does not announce the address from which it connects. */
  const proven = new Map<string, PeerId>();
  let announced: HostsByAddress = new Map();
  const hostAt = (address: string): string | undefined => proven.get(address) ?? announced.get(address);
  const lineOf = (address: string) => (hostAt(address) === undefined ? unknown : known);
  return {
    add: (address, handshake) => lineOf(address).add(handshake, hostAt(address) ?? address),
    noteCertified(address, peer) {
      if (!isFree(peer)) return;
      lineOf(address).refund();
      setRecent(proven, address, peer, MAX_PROVEN_ADDRESSES);
    },
    setHosts: (hosts) => void (announced = hosts),
    close() {
      known.close();
      unknown.close();
    },
  };
}

/** The newest handshake of an owner comes first, because the callers of older ones may have given up. */
function createLine(clock: Clock) {
  const waiting = createLimitedConnections<Handshake>({ max: MAX_WAITING, drops: 'oldest' });
  const turns = createTokenBucket({ ...HANDSHAKES, nowMs: clock.now() });
  let cancelTimer: (() => void) | undefined;
  const beginDue = (): void => {
    while (waiting.size > 0 && turns.tryTake(clock.now(), 1)) {
      const handshake = waiting.take();
      if (handshake?.isOpen()) handshake.begin();
      else turns.refund(1);
    }
    if (waiting.size === 0) return;
    cancelTimer ??= clock.after(1000 / HANDSHAKES.tokensPerSecond, () => {
      cancelTimer = undefined;
      beginDue();
    });
  };
  return {
    add(handshake: Handshake, owner: string): void {
      waiting.add(handshake, owner)?.drop();
      beginDue();
    },
    refund(): void {
      turns.refund(1);
      beginDue();
    },
    close(): void {
      cancelTimer?.();
      while (waiting.size > 0) waiting.take()?.drop();
    },
  };
}

interface AnnouncingHost {
  readonly peer: string;
  /** Multiaddrs. */
  readonly addresses: readonly string[];
  /** `HOST:PORT` or `[HOST]:PORT`. */
  readonly dataAddresses: readonly string[];
}

/** An address that several hosts announce gets its own turns, so a host cannot make another one share its turns. Pure. */
export function hostsByAddress(members: readonly AnnouncingHost[]): HostsByAddress {
  const hosts = new Map<string, string>();
  for (const { peer, addresses, dataAddresses } of members) {
    const ofLibp2p = addresses.map((multiaddr) => multiaddr.split('/')[2] ?? '');
    const ofData = dataAddresses.map((endpoint) => endpoint.replace(/^\[?(.*?)\]?:\d+$/, '$1'));
    for (const address of [...ofLibp2p, ...ofData]) {
      const isShared = (hosts.get(address) ?? peer) !== peer;
      hosts.set(address, isShared ? address : peer);
    }
  }
  return hosts;
}
