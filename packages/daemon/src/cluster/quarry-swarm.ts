import type { ImageReads, PeerId, Swarm } from '@quarry/content';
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
import type { DataFinding } from './data-problems.ts';
import type { PeerCalls, PeerHandlers } from './peer-calls.ts';
import type { DrainOptions } from './seeder-drain.ts';
import type { LeaveStatus, SwarmCounters, SwarmStats, SwarmRates } from '../common/swarm-stats.ts';

/** The rest of the cluster, as the daemon uses it. Each user picks the methods that it needs. */
export interface QuarrySwarm
  extends Swarm,
    ImageReads,
    Omit<PeerCalls, 'handle'>,
    Pick<ClusterImages, 'listRecords' | 'publishTombstone' | 'hasTombstone' | 'noteCaller'>,
    Omit<SeederCalls, keyof Swarm>,
    Pick<Fetcher, 'runningStreams'> {
  /** Registers what this host does when another one calls it or reports something. Only before `start`. */
  handle(handlers: Partial<SwarmHandlers>): void;
  /** Joins the cluster and serves requests. */
  start(): Promise<void>;
  /** The other hosts, without banned and removed ones. */
  members(): readonly Member[];
  /** The hosts that belong to the cluster but are not connected. Each keeps its share of the limit. */
  absentMembers(): readonly Member[];
  /** Undefined for a few seconds at the start, and after a tracker was lost. */
  tracker(): CurrentTracker | undefined;
  /** `Member.clockAheadMs` of this host. */
  clockAheadMs(): number;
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
   * Prepares a seeder to stop. Resolves when three nodes have each segment that is still needed, or after the timeout.
   * On a node it resolves at once, because its chunks are also in the origin.
   */
  drain(options: DrainOptions): Promise<LeaveStatus>;
  readonly issueSetting: SettingsClient['issue'];
  readonly publishSetting: SettingsClient['publish'];
  rates(): SwarmRates;
  setRates(rates: Partial<SwarmRates>): void;
  /** See `QuotaClient.setSignedLimit`. */
  setSignedLimit(limit: OriginLimit): void;
  /** Pauses reads from the origin. A seeder also stops sending, and nodes wait for it. */
  setPaused(isPaused: boolean): void;
  /** The limit on reads from the origin for the whole cluster, in bytes per second. */
  originLimit(): number;
  /** See `QuotaClient.originWaitMs`. */
  originWaitMs(): number;
  /** Saves the ban, disconnects the peer, and refuses it on both ports until `unban`. */
  ban(peer: PeerId, reason: string): void;
  /** Closes the connections with a peer on both ports. */
  disconnect(peer: PeerId): void;
  /** The caller removes the saved ban. */
  unban(peer: PeerId): void;
  stats(): SwarmStats;
  /** The three figures that are sampled every second. */
  counters(): SwarmCounters;
  /** Bytes since the start: those read from the origin, and those sent to other hosts. */
  plainCounters(): Readonly<Record<'originBytes' | 'sentBytes' | 'sentPlainBytes', number>>;
  /** For a feature that adds both halves of a service. Only before `start`. */
  readonly services: Pick<OpenedTracker, 'tracker' | 'client' | 'knownSeeders'>;
}

export interface SwarmHandlers extends PeerHandlers, ImageHandlers {
  /** Saves a cluster setting and follows it. */
  readonly onSetting: (setting: ClusterSetting) => Promise<void>;
  /** Called before a peer is disconnected, so that the ban can survive a restart. */
  readonly onBanned: (peer: PeerId, reason: string) => void;
}
