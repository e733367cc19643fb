import type { PeerId } from '../ports/network.ts';

export interface NetworkOptions {
  /** The version of this program. Connected peers receive it, for operators. No decision depends on it. */
  readonly version: string;
  /** Multiaddrs to listen on. Empty: this node only dials. */
  readonly listen: readonly string[];
  /** Multiaddrs to announce instead of those in `listen`, for a node behind a relay or a NAT. */
  readonly announce: readonly string[];
  /** Multiaddrs that this node keeps connected. `/p2p/…` at the end names the peer that must answer. */
  readonly bootstrap: readonly string[];
  /** Whether this node opens connections. False: it only accepts them. */
  readonly dials: boolean;
  /** Whether to look for members by multicast on the local network. All hosts there can see the requests. */
  readonly mdns: boolean;
  /** Peers that were banned in an earlier run. */
  readonly banned: readonly PeerId[];
  /** A request without progress for this time is cancelled (SWARM_STALLED). */
  readonly idleTimeoutMs: number;
  readonly dialTimeoutMs: number;
  /** Pause between attempts to reach a bootstrap address. It grows from the first value to the second. */
  readonly redialFirstMs: number;
  readonly redialMaxMs: number;
  /** Maximum number of incoming connections. Two nodes that dial each other at once hold two for a while. */
  readonly maxConnections: number;
  /** Maximum number of incoming connections whose handshake has not finished. An old one is dropped for a new one. */
  readonly maxPending: number;
  /**
   * Maximum number of simultaneous requests per peer and protocol. Each needs a stream. Peers accept twice their own
   * limit.
   */
  readonly maxStreamsPerPeer: number;
  /** Maximum number of requests of one peer that are served at once, over all protocols. Others wait. */
  readonly maxServedPerPeer: number;
  /** An unused stream is closed after this time. */
  readonly idleStreamMs: number;
  /** Maximum size of gossip messages that are published or passed on. */
  readonly maxGossipBytes: number;
  /** Answers are sent in parts of this size. Other streams wait for one part at most. */
  readonly sendPartBytes: number;
}

export const networkDefaults: NetworkOptions = Object.freeze({
  version: '0',
  listen: [],
  announce: [],
  bootstrap: [],
  dials: true,
  mdns: false,
  banned: [],
  idleTimeoutMs: 10_000,
  dialTimeoutMs: 8_000,
  redialFirstMs: 500,
  redialMaxMs: 30_000,
  maxConnections: 2_048,
  maxPending: 1_024,
  maxStreamsPerPeer: 8,
  maxServedPerPeer: 32,
  idleStreamMs: 60_000,
  maxGossipBytes: 256 * 1024,
  // Measured from 64 KiB to 1 MiB: the difference in CPU time is smaller than between two runs.
  sendPartBytes: 128 * 1024,
});

/** Throws a TypeError for unknown names, because a misspelt limit would have no effect. */
export function networkOptions(chosen: Partial<NetworkOptions>): NetworkOptions {
  const unknown = Object.keys(chosen).filter((name) => !Object.hasOwn(networkDefaults, name));
  if (unknown.length > 0) throw new TypeError(`unknown network options: ${unknown.join(', ')}`);
  return { ...networkDefaults, ...chosen };
}
