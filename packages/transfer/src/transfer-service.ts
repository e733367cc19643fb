import type { PackCache, PeerId, SegmentSource, SendQuota, Transfer } from '@quarry/content';
import type { HostsByAddress, Network } from '@quarry/network';
import type { Abortable, Clock, Logger } from '@quarry/runtime';

/** The port `Transfer`, and what the daemon needs to operate it. */
export interface TransferService extends Transfer {
  /** The new limits also apply to running streams. */
  setRates(rates: TransferRates): void;
  /** Names the addresses whose handshakes a flood must not delay. */
  setHosts(hosts: HostsByAddress): void;
  stats(): TransferStats;
  /** Requests a block of zeros on the route that a stream would take. Takes at most a few seconds, and never rejects. */
  probe(source: SegmentSource, options: Abortable): Promise<ProbeResult>;
  /** Closes all connections and streams of a peer now. Call it when `admits` has become false for the peer. */
  disconnect(peer: PeerId): void;
  /** Running streams end as `aborted`. Call it before the cache and the network are closed. */
  close(): Promise<void>;
}

/**
 * - `fallback`: the block arrived over libp2p, because the data port could not be reached.
 * - `stalled`: a small answer arrived, but nothing of the block.
 * - `unreachable`: the source did not answer on any port.
 * - `unknown`: the source refused the probe, or only a part of the block arrived in time.
 */
export type ProbeResult = 'unknown' | 'ok' | 'fallback' | 'stalled' | 'unreachable';

export interface TransferDeps {
  readonly cache: PackCache;
  /** Carries the data if the data port of a source cannot be reached. */
  readonly network: Pick<Network, 'dial' | 'hostOf' | 'openBytes' | 'handleBytes'>;
  /** An `Identity`. The raw key begins with the 32 bytes of the Ed25519 seed. */
  readonly identity: { readonly peerId: PeerId; readonly privateKey: { readonly raw: Uint8Array } };
  /** See `Credentials`. */
  readonly certificate: { readonly encoded: Uint8Array };
  readonly cluster: Uint8Array;
  /** Whether the peer may read from this host. Called for each request. */
  readonly admits: (peer: PeerId) => boolean;
  readonly isOtherZone: (peer: PeerId) => boolean;
  /** Only on a seeder. */
  readonly quota?: SendQuota | undefined;
  readonly clock: Clock;
  readonly logger: Logger;
}

export interface TransferOptions {
  /** TCP multiaddrs of the data port. Port 0 means any free port. Empty: this host only opens connections. */
  readonly listen: readonly string[];
  /** TCP multiaddrs to announce instead of `listen`, for a host behind NAT. */
  readonly announce?: readonly string[] | undefined;
  /** False: `addresses` is empty, so other hosts read from this one over libp2p. The default is true. */
  readonly isAnnounced?: boolean | undefined;
  /** The default is no limit. */
  readonly rates?: TransferRates | undefined;
  /** Speed of this host's link, if it is known. It is no limit, but the sender compresses if it is low. */
  readonly linkBytesPerSecond?: number | undefined;
  /** Number of processor cores. Default: those of this machine. */
  readonly cores?: number | undefined;
}

/** Limits for all streams together, in bytes on the wire. Infinity means no limit. */
export interface TransferRates {
  readonly uploadBytesPerSecond: number;
  readonly downloadBytesPerSecond: number;
}

/** How chunks are sent: plain, or in zstd frames. */
type Encoding = 'plain' | 'zstd';

export interface Traffic {
  readonly sentBytes: number;
  readonly receivedBytes: number;
}

/** Totals since the start, including running streams. Sizes are those on the wire, without encryption. */
export interface TransferStats extends Traffic {
  readonly sentByEncoding: Readonly<Record<Encoding, number>>;
  readonly receivedByEncoding: Readonly<Record<Encoding, number>>;
  readonly sentPlainBytes: number;
  readonly receivedPlainBytes: number;
  readonly crossZoneSentBytes: number;
  readonly crossZoneReceivedBytes: number;
  /** The 4,096 peers with the most recent traffic. */
  readonly peers: ReadonlyMap<PeerId, Traffic>;
  /** Traffic by the kind of connection: the data port, or libp2p. */
  readonly bulk: Traffic;
  readonly libp2p: Traffic;
  /** Number of answers that were ended by a wrong digest. */
  readonly badPieces: number;
  /** Number of streams that this host sends, and receives, now. */
  readonly servedStreams: number;
  readonly receivedStreams: number;
  /** Open data connections, in both directions. */
  readonly connections: number;
  /** Number of streams that used libp2p because the data port of their source could not be reached. */
  readonly fallbacks: number;
  /** Number of connections to the data port that did not authenticate, or exceeded a limit. */
  readonly refusedConnections: number;
}
