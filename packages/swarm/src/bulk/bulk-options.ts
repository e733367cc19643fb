import { protocols } from '../protocol/protocols.ts';

/** Encryption of bulk connections. `plain` is only used if both nodes are configured for a trusted network. */
export type BulkMode = 'tls' | 'plain';

export interface BulkOptions {
  readonly mode: BulkMode;
  /** Protocols whose requests use bulk connections. All others, and these if no bulk connection works, use libp2p. */
  readonly protocols: readonly string[];
  /** TCP multiaddrs to listen on. Empty: this node only opens connections. */
  readonly listen: readonly string[];
  /** TCP multiaddrs to announce instead, for a node behind a relay or NAT. */
  readonly announce: readonly string[];
  /** Whether this node announces its port. */
  readonly offers: boolean;
  /** Whether this node opens bulk connections, or only accepts them. */
  readonly connects: boolean;
  /**
   * Maximum number of parallel requests per peer and protocol, each on its own connection. A node accepts twice this
   * number.
   */
  readonly maxConnectionsPerPeer: number;
  /** Maximum number of outgoing, and of incoming connections. Requests beyond it use libp2p. */
  readonly maxConnections: number;
  /**
   * Maximum number of incoming connections that are not authenticated yet. Beyond it the oldest is closed, so that
   * silent clients cannot lock out nodes.
   */
  readonly maxStrangers: number;
  /** Maximum time to connect and authenticate. Then the peer counts as unreachable. */
  readonly connectTimeoutMs: number;
  /** Time that a request waits for a bulk connection before it uses libp2p. */
  readonly connectPatienceMs: number;
  /** An unreachable peer is tried again after a pause that grows from `retryFirstMs` to `retryMaxMs`. */
  readonly retryFirstMs: number;
  readonly retryMaxMs: number;
  /** A request fails with SWARM_STALLED after this time without any byte. */
  readonly idleTimeoutMs: number;
  /**
   * An answer is dropped after this time without progress. It is longer, because many large answers may share a full
   * link.
   */
  readonly answerIdleMs: number;
  /** The node that opened an idle connection closes it after this time, the other one after four times as long. */
  readonly idleConnectionMs: number;
  /**
   * A connection is replaced after this number of bytes, because a key of AES-GCM is only safe for 2^24.5 records (RFC
   * 8446, 5.5).
   */
  readonly retireConnectionBytes: number;
  /** Maximum number of requests of one peer to serve at once. Others wait unread. */
  readonly maxServedPerPeer: number;
  /** Answers are sent in parts of this size, with at most two in the queue. */
  readonly sendPartBytes: number;
}

/**
 * Protocols for bulk connections: requests for pieces, which have long answers, and the frequent reports of new pieces,
 * which cost several frames each over libp2p.
 */
export const bulkProtocols: readonly string[] = [
  protocols.uncheckedPiece,
  protocols.checkedPiece,
  protocols.ask,
  protocols.exchangeHaves,
];

export const bulkDefaults: Omit<BulkOptions, 'protocols'> = Object.freeze({
  mode: 'tls',
  listen: [],
  announce: [],
  offers: true,
  connects: true,
  maxConnectionsPerPeer: 8,
  maxConnections: 2_048,
  // all hosts of a storm may connect to a seeder at once
  maxStrangers: 1_024,
  // Long, because forty hosts on two cores or on full links take half a minute to connect, and a node that gives up
  // must start again.
  connectTimeoutMs: 60_000,
  connectPatienceMs: 2_000,
  retryFirstMs: 5_000,
  retryMaxMs: 300_000,
  idleTimeoutMs: 10_000,
  answerIdleMs: 30_000,
  idleConnectionMs: 60_000,
  retireConnectionBytes: 64 * 2 ** 30,
  maxServedPerPeer: 32,
  sendPartBytes: 256 * 1024,
});

export type ChosenBulkOptions = Partial<BulkOptions> & Pick<BulkOptions, 'protocols'>;

/** Throws a TypeError for unknown names, because a misspelt limit would have no effect. */
export function bulkOptions(chosen: ChosenBulkOptions): BulkOptions {
  const unknown = Object.keys(chosen).filter((name) => name !== 'protocols' && !Object.hasOwn(bulkDefaults, name));
  if (unknown.length > 0) throw new TypeError(`unknown bulk options: ${unknown.join(', ')}`);
  return { ...bulkDefaults, ...chosen };
}
