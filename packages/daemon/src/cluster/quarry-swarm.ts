import type { OriginReadLimiter, PeerId, Swarm } from '@quarry/content';
import type { ClusterImages, ImageHandlers, SeederCalls } from '@quarry/download';
import type { AbortOptions } from '@quarry/runtime';
import type {
  ClusterSetting,
  CurrentTracker,
  Fetcher,
  Member,
  OpenedTracker,
  OriginLimit,
  SettingsClient,
} from '@quarry/tracker';
import type { Recipient } from '@quarry/transfer';
import type { DataFinding } from './data-problems.ts';
import type { PeerCalls, PeerHandlers } from './peer-calls.ts';
import type { DrainOptions } from './seeder-drain.ts';
import type { LeaveStatus, SwarmCounters, SwarmStats, SwarmRates } from '../common/swarm-stats.ts';

/** The daemon's interface to the rest of the cluster. Each consumer picks only the methods that it needs. */
export interface QuarrySwarm
  extends Swarm,
    OriginReadLimiter,
    Omit<PeerCalls, 'handle'>,
    Pick<ClusterImages, 'listRecords' | 'publishTombstone' | 'hasTombstone' | 'noteCaller'>,
    Omit<SeederCalls, keyof Swarm>,
    Pick<Fetcher, 'runningStreams'> {
  /** Registers handlers for calls and notifications from other hosts. Must be called before `start`. */
  handle(handlers: Partial<SwarmHandlers>): void;
  /** Joins the cluster and starts serving requests. */
  start(): Promise<void>;
  /** The other hosts, excluding those that are banned or removed. */
  members(): readonly Member[];
  /** The cluster's hosts that are currently offline. Each retains its share of the origin read limit. */
  absentMembers(): readonly Member[];
  /** The current tracker. Undefined for a few seconds after startup or after losing the tracker. */
  tracker(): CurrentTracker | undefined;
  /** See `Transfer.addresses`. */
  dataAddresses(): readonly string[];
  /** See `DataProbes.finding`. */
  dataFinding(): DataFinding | undefined;
  /** See `Fetcher.holdings`. */
  readonly holdings: (
    packs: Parameters<Fetcher['holdings']>[0],
    abortOptions: AbortOptions,
  ) => ReturnType<Fetcher['holdings']>;
  /**
   * Prepares a seeder to stop. Resolves once every segment that is still needed is held by three nodes, or after the
   * timeout. On a node it resolves immediately, because the node's chunks are also available from the origin.
   */
  drain(options: DrainOptions): Promise<LeaveStatus>;
  readonly issueSetting: SettingsClient['issue'];
  readonly publishSetting: SettingsClient['publish'];
  rates(): SwarmRates;
  setRates(rates: Partial<SwarmRates>): void;
  /** See `QuotaClient.setSignedLimit`. */
  setSignedLimit(limit: OriginLimit): void;
  /** Pauses or resumes reads from the origin. A paused seeder also stops sending, and nodes wait for it. */
  setPaused(isPaused: boolean): void;
  /** The cluster-wide origin read limit, in bytes per second. */
  originLimit(): number;
  /** See `QuotaClient.originWaitMs`. */
  originWaitMs(): number;
  /** The limit on reads from the origin that is currently in effect. */
  originReadLimit(): OriginLimit;
  /** The hosts that are receiving data from this one, or waiting for it to read and sign an image. */
  recipients(): readonly Recipient[];
  /** Persists the ban, disconnects the peer, and refuses its connections on both ports until `unban` is called. */
  ban(peer: PeerId, reason: string): void;
  /** Closes all connections to a peer on both ports. */
  disconnect(peer: PeerId): void;
  /** Allows the peer to connect again. The caller is responsible for removing the persisted ban. */
  unban(peer: PeerId): void;
  stats(): SwarmStats;
  /** Cumulative traffic counters, which are sampled every second to compute transfer rates. */
  counters(): SwarmCounters;
  /** Bytes read from the origin since startup. */
  originBytes(): number;
  /** Lets a feature add its own tracker service, both the server and the client side. Use only before `start`. */
  readonly services: Pick<OpenedTracker, 'tracker' | 'client' | 'knownSeeders'>;
}

export interface SwarmHandlers extends PeerHandlers, ImageHandlers {
  /** Persists and applies a cluster setting. */
  readonly onSetting: (setting: ClusterSetting) => Promise<void>;
  /** See `SettingsClientDeps.onPurges`. */
  readonly onPurges: (settings: readonly ClusterSetting[]) => Promise<void>;
  /** Called when `recipients` gains a host. */
  readonly onRecipient: () => void;
  /** Called before a banned peer is disconnected, so that the ban can be persisted across restarts. */
  readonly onBanned: (peer: PeerId, reason: string) => void;
}
