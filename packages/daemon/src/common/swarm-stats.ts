/** What the parts of the swarm report about themselves, for the status, the metrics and the console. */
import type { PeerId } from '@quarry/content';
import type { CurrentTracker, FetcherStats, QuotaService, QuotaStatus, SchedulerStats } from '@quarry/tracker';
import type { TransferStats } from '@quarry/transfer';

export interface SwarmStats {
  /** Undefined for a few seconds at the start, and after a tracker was lost. */
  readonly tracker: CurrentTracker | undefined;
  readonly fetcher: FetcherStats;
  readonly transfer: TransferStats;
  /** Streams whose data this host could not write. */
  readonly writeFailures: number;
  /** Undefined: there is no limit on reads from the origin. */
  readonly quota: QuotaStatus | undefined;
  /** Bytes over the link of the image store: those that a node has read from the origin, or that a seeder has sent. */
  readonly originEgressBytes: number;
  /** See `QuotaClient.originWaitMs`. */
  readonly originWaitMs: number;
  /** The tracker of this host. It is idle while this host uses another one. */
  readonly scheduler: SchedulerStats;
  readonly granting: ReturnType<QuotaService['status']>;
  /** Undefined unless this seeder is stopping. */
  readonly leaving: LeaveStatus | undefined;
}

/** Bytes on the network since the start. */
export interface SwarmCounters {
  readonly sentBytes: number;
  readonly receivedBytes: number;
  readonly originEgressBytes: number;
}

/** The current limits. Infinity: none. */
export interface SwarmRates {
  readonly uploadBytesPerSecond: number;
  readonly downloadBytesPerSecond: number;
  /** For the whole cluster, as this host has it. `SwarmStats.quota` has the limit that applies. */
  readonly originBytesPerSecond: number;
  readonly originReads: number;
}

/** Why a seeder has not stopped yet. */
export interface LeaveStatus {
  readonly mayLeave: boolean;
  readonly waitedMs: number;
  /** Segments that nodes need and that fewer than three of them have. */
  readonly unsafeSegments: number;
  /** The nodes that need them. */
  readonly needers: readonly PeerId[];
}
