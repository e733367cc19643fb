import type { PackCache, PeerId, SegmentSource, SendQuota, Transfer } from '@quarry/content';
import type { HostsByAddress, Network } from '@quarry/network';
import type { Abortable, Clock, Logger } from '@quarry/runtime';

/** The `Transfer` interface, plus the methods that the daemon uses to manage it. */
export interface TransferService extends Transfer {
  /** The new limits also apply to running streams. */
  setRates(rates: TransferRates): void;
  /** Sets the addresses of known hosts, whose handshakes must not be delayed by a connection flood. */
  setHosts(hosts: HostsByAddress): void;
  stats(): TransferStats;
  /** Lists the running responses to other hosts. */
  recipients(): readonly Recipient[];
  /**
   * Requests a block of zeros over the route that a stream would use. Takes at most a few seconds and never rejects.
   */
  probe(source: SegmentSource, options: Abortable): Promise<ProbeResult>;
  /**
   * Immediately closes all of a peer's connections and streams. Call this when `admits` starts returning false for the
   * peer.
   */
  disconnect(peer: PeerId): void;
  /** Stops running streams with the outcome `aborted`. Call this before closing the cache and the network. */
  close(): Promise<void>;
}

/**
 * - `fallback`: the block arrived over libp2p, because the data port was unreachable.
 * - `stalled`: a small response arrived, but no part of the block did.
 * - `unreachable`: the source did not respond on any port.
 * - `unknown`: the source refused the probe, or only part of the block arrived in time.
 */
export type ProbeResult = 'unknown' | 'ok' | 'fallback' | 'stalled' | 'unreachable';

/** A host that is waiting for data from this one. */
export interface Recipient {
  readonly peer: PeerId;
  /**
   * What this host is waiting for on the recipient's behalf at this instant, if anything: the upload limit, the send
   * quota, or data that it has not received itself.
   */
  readonly awaits: 'upload' | 'quota' | 'data' | undefined;
}

export interface TransferDeps {
  readonly cache: PackCache;
  /** The fallback transport for sources whose data port is unreachable. */
  readonly network: Pick<Network, 'dial' | 'hostOf' | 'openBytes' | 'handleBytes'>;
  /** An `Identity`. The first 32 bytes of the raw key are the Ed25519 seed. */
  readonly identity: { readonly peerId: PeerId; readonly privateKey: { readonly raw: Uint8Array } };
  /** This host's certificate, signed with the cluster key. */
  readonly certificate: { readonly encoded: Uint8Array };
  /** The cluster's public key: a raw 32-byte Ed25519 key. */
  readonly cluster: Uint8Array;
  /** Whether the peer is allowed to read from this host. Called for every request. */
  readonly admits: (peer: PeerId) => boolean;
  readonly isOtherZone: (peer: PeerId) => boolean;
  /** Set only on a seeder. */
  readonly quota?: SendQuota | undefined;
  /** Called when a response starts. Must not throw. */
  readonly onRecipient?: (() => void) | undefined;
  readonly clock: Clock;
  readonly logger: Logger;
}

export interface TransferOptions {
  /**
   * TCP multiaddrs for the data port. Port 0 selects any free port. If empty, this host only makes outbound
   * connections.
   */
  readonly listen: readonly string[];
  /** TCP multiaddrs to announce instead of `listen`, for a host behind NAT. */
  readonly announce?: readonly string[] | undefined;
  /** If false, `addresses` is empty, so other hosts read from this host over libp2p. Defaults to true. */
  readonly isAnnounced?: boolean | undefined;
  /** Defaults to unlimited. */
  readonly rates?: TransferRates | undefined;
  /** This host's link speed, if known. It is not enforced as a limit, but the sender compresses if the speed is low. */
  readonly linkBytesPerSecond?: number | undefined;
  /** The number of CPU cores. Defaults to the number available on this host. */
  readonly cores?: number | undefined;
}

/** Limits for all streams combined, in bytes on the wire. Infinity means unlimited. */
export interface TransferRates {
  readonly uploadBytesPerSecond: number;
  readonly downloadBytesPerSecond: number;
}

/** How chunks are sent: uncompressed, or in zstd frames. */
type Encoding = 'plain' | 'zstd';

export interface Traffic {
  readonly sentBytes: number;
  readonly receivedBytes: number;
}

/** Totals since startup, including running streams. Sizes are bytes on the wire, excluding encryption overhead. */
export interface TransferStats extends Traffic {
  readonly sentByEncoding: Readonly<Record<Encoding, number>>;
  readonly receivedByEncoding: Readonly<Record<Encoding, number>>;
  readonly sentPlainBytes: number;
  readonly receivedPlainBytes: number;
  readonly crossZoneSentBytes: number;
  readonly crossZoneReceivedBytes: number;
  /** The 4,096 peers with the most recent traffic. */
  readonly peers: ReadonlyMap<PeerId, Traffic>;
  /** Traffic by transport: the data port or libp2p. */
  readonly bulk: Traffic;
  readonly libp2p: Traffic;
  /** The number of responses that were aborted because of a digest mismatch. */
  readonly badPieces: number;
  /** The number of streams that this host is currently sending, and receiving. */
  readonly servedStreams: number;
  readonly receivedStreams: number;
  /** Open data connections, in both directions. */
  readonly connections: number;
  /** The number of streams that fell back to libp2p because their source's data port was unreachable. */
  readonly fallbacks: number;
  /** The number of data port connections that failed to authenticate or exceeded a limit. */
  readonly refusedConnections: number;
}
