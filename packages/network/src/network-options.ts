import type { PeerId } from '@quarry/content';

export interface NetworkOptions {
  /** Multiaddrs to listen on. Empty: this node only dials. */
  readonly listen: readonly string[];
  /** Multiaddrs to announce instead of those in `listen`, for a node behind a relay or a NAT. */
  readonly announce: readonly string[];
  /** Multiaddrs that this node keeps connected. With `/p2p/…` at the end, that peer or a seeder must answer. */
  readonly bootstrap: readonly string[];
  /** Peers that were banned in an earlier run. */
  readonly banned: readonly PeerId[];
  /** A call without progress for this time is cancelled (SWARM_STALLED). */
  readonly idleTimeoutMs: number;
  readonly dialTimeoutMs: number;
  /** Pause between attempts to reach a bootstrap address. It grows from the first value to the second. */
  readonly redialFirstMs: number;
  readonly redialMaxMs: number;
  /** A connection that this node has opened is closed after this time without a stream, except to a bootstrap peer. */
  readonly idleConnectionMs: number;
  /** Maximum number of incoming connections. Two nodes that dial each other at once hold two for a while. */
  readonly maxConnections: number;
  /** Maximum number of simultaneous calls to one handler of one peer. Other calls wait. */
  readonly maxCallsPerHandler: number;
  /** Maximum number of calls of one peer that are served at once, over all handlers. Other calls wait. */
  readonly maxServedPerPeer: number;
  /** Calls of one peer that are served in a second, and twice as many at once. Large ones count more. */
  readonly servedPerSecond: number;
  /** Memory for the unanswered requests of all peers. The largest request, that for pins, has 1 MiB. */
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

/** Throws a TypeError for unknown names, because a misspelt limit would have no effect. */
export function networkOptions(chosen: Partial<NetworkOptions>): NetworkOptions {
  const unknown = Object.keys(chosen).filter((name) => !Object.hasOwn(networkDefaults, name));
  if (unknown.length > 0) throw new TypeError(`unknown network options: ${unknown.join(', ')}`);
  return { ...networkDefaults, ...chosen };
}
