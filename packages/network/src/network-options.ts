import type { PeerId } from '@quarry/content';

export interface NetworkOptions {
  /** Multiaddrs to listen on. If empty, this node only makes outbound connections. */
  readonly listen: readonly string[];
  /** Multiaddrs to announce instead of those in `listen`, for a node behind a relay or NAT. */
  readonly announce: readonly string[];
  /** Multiaddrs to stay connected to. An address ending in `/p2p/…` accepts only that peer or a seeder. */
  readonly bootstrap: readonly string[];
  /** Peers that were banned in a previous run. */
  readonly banned: readonly PeerId[];
  /** A call that makes no progress for this long is canceled with SWARM_STALLED. */
  readonly idleTimeoutMs: number;
  readonly dialTimeoutMs: number;
  /** Delay between attempts to reach a bootstrap address. It backs off from `redialFirstMs` to `redialMaxMs`. */
  readonly redialFirstMs: number;
  readonly redialMaxMs: number;
  /** Outbound connections are closed after this long without a stream, except those to bootstrap peers. */
  readonly idleConnectionMs: number;
  /** Maximum number of inbound connections. Two nodes that dial each other simultaneously briefly use two. */
  readonly maxConnections: number;
  /** Maximum number of concurrent outbound calls per peer and handler. Further calls are queued. */
  readonly maxCallsPerHandler: number;
  /** Maximum number of concurrent inbound calls per peer, across all handlers. Further calls are queued. */
  readonly maxServedPerPeer: number;
  /** Inbound calls served per peer and second, with a burst of twice as many. Large calls count as several. */
  readonly servedPerSecond: number;
  /** Memory limit for the pending requests of all peers. The largest request, a pin request, is 1 MiB. */
  readonly maxRequestMemoryBytes: number;
}

export const networkDefaults: NetworkOptions = Object.freeze({
  listen: [],
  announce: [],
  bootstrap: [],
  banned: [],
  idleTimeoutMs: 10_000,
  dialTimeoutMs: 8_000,
  redialFirstMs: 500,
  redialMaxMs: 3_000,
  idleConnectionMs: 60_000,
  maxConnections: 2_048,
  maxCallsPerHandler: 8,
  maxServedPerPeer: 32,
  servedPerSecond: 250,
  maxRequestMemoryBytes: 64 * 1024 * 1024,
});

/**
 * Applies the defaults. Throws a TypeError for unknown options, because a misspelled limit would be silently ignored.
 */
export function networkOptions(chosen: Partial<NetworkOptions>): NetworkOptions {
  const unknown = Object.keys(chosen).filter((name) => !Object.hasOwn(networkDefaults, name));
  if (unknown.length > 0) throw new TypeError(`unknown network options: ${unknown.join(', ')}`);
  return { ...networkDefaults, ...chosen };
}
