import type { PeerId } from '@quarry/content';
import { createTokenBucket, setRecent } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { createLimitedConnections } from './limited-connections.ts';
import { createRequestLimit } from './peer-limits.ts';

/**
 * Schedules inbound handshakes on a port. Each handshake costs milliseconds of CPU time before the caller is
 * authenticated. Contract:
 * - Handshakes that do not present a valid certificate are rate-limited, as are those of a peer that keeps
 *   reconnecting. All other handshakes are unlimited.
 * - Cluster hosts are served round-robin, regardless of how many addresses each has. Unknown addresses are served
 *   round-robin from a separate queue with its own rate limit. An attacker therefore cannot lock out a cluster host by
 *   using more connections, addresses or keys.
 */
export interface HandshakeQueue {
  /** Queues a handshake, and calls either `begin` or `drop` once, unless the connection closes while queued. */
  add(address: string, handshake: Handshake): void;
  /** Records that a handshake from this address presented a valid certificate. */
  noteCertified(address: string, peer: PeerId): void;
  setHosts(hosts: HostsByAddress): void;
  /** Drops all queued handshakes. */
  close(): void;
}

interface Handshake {
  readonly isOpen: () => boolean;
  readonly begin: () => void;
  readonly drop: () => void;
}

/** Maps each IP address in the cluster to a key that identifies the host or hosts announcing it. */
export type HostsByAddress = ReadonlyMap<string, string>;

/** The rate limit for each of the two queues. Together they use about a sixth of a slow CPU core. */
const HANDSHAKES = { tokensPerSecond: 20, burst: 128 };
/**
 * Handshakes per peer that do not count toward the queue's rate limit. A peer opens up to twelve data connections
 * concurrently, and replaces those whose streams were canceled.
 */
const FREE_HANDSHAKES = { burst: 32, perSecond: 4 };
/** Maximum number of waiting connections per queue. */
const MAX_WAITING = 1024;
const MAX_PROVEN_ADDRESSES = 8192;

export function createHandshakeQueue(clock: Clock): HandshakeQueue {
  const known = createLane(clock);
  const unknown = createLane(clock);
  const isFree = createRequestLimit(clock, FREE_HANDSHAKES);
  /** Addresses learned from successful handshakes, because a host behind NAT does not announce its source address. */
  const proven = new Map<string, PeerId>();
  let announced: HostsByAddress = new Map();
  const hostAt = (address: string): string | undefined => proven.get(address) ?? announced.get(address);
  const laneOf = (address: string) => (hostAt(address) === undefined ? unknown : known);
  return {
    add: (address, handshake) => laneOf(address).add(handshake, hostAt(address) ?? address),
    noteCertified(address, peer) {
      if (!isFree(peer)) return;
      laneOf(address).refund();
      setRecent(proven, address, peer, MAX_PROVEN_ADDRESSES);
    },
    setHosts: (hosts) => void (announced = hosts),
    close() {
      known.close();
      unknown.close();
    },
  };
}

/**
 * Creates one handshake queue. For each host or unknown address, the newest handshake starts first, because older ones
 * may have timed out.
 */
function createLane(clock: Clock) {
  const waiting = createLimitedConnections<Handshake>({ max: MAX_WAITING, drops: 'oldest' });
  const bucket = createTokenBucket({ ...HANDSHAKES, nowMs: clock.now() });
  let cancelTimer: (() => void) | undefined;
  const beginDue = (): void => {
    while (waiting.size > 0 && bucket.tryTake(clock.now(), 1)) {
      const handshake = waiting.take();
      if (handshake?.isOpen()) handshake.begin();
      else bucket.refund(1);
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
      bucket.refund(1);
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
  /** Endpoints in the form `HOST:PORT` or `[HOST]:PORT`. */
  readonly dataAddresses: readonly string[];
}

/**
 * Maps announced addresses to hosts. An address announced by several hosts gets its own round-robin slot, so that one
 * host cannot take a share of another's slot by announcing its address.
 */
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
