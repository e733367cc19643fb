/** Statistics reported by the swarm components, for `quarry status`, the metrics and the console. */
import type { PeerId } from '@quarry/content';
import type { CurrentTracker, FetcherStats, QuotaService, QuotaStatus, SchedulerStats } from '@quarry/tracker';
import type { TransferStats } from '@quarry/transfer';

export interface SwarmStats {
  /** Undefined for a few seconds after startup or after losing the tracker. */
  readonly tracker: CurrentTracker | undefined;
  readonly fetcher: FetcherStats;
  readonly transfer: TransferStats;
  /** The number of streams whose data this host could not write to the cache. */
  readonly writeFailures: number;
  /** Undefined if there is no origin read limit. */
  readonly quota: QuotaStatus | undefined;
  /** Bytes that count as traffic from the Glance store: origin reads on a node, and bytes sent on a seeder. */
  readonly originEgressBytes: number;
  /** See `QuotaClient.originWaitMs`. */
  readonly originWaitMs: number;
  /** Statistics of this host's own tracker, which is idle while the host uses another host's tracker. */
  readonly scheduler: SchedulerStats;
  readonly granting: ReturnType<QuotaService['status']>;
  /** Undefined unless this seeder is stopping. */
  readonly leaving: LeaveStatus | undefined;
}

/** Bytes transferred over the network since startup. */
export interface SwarmCounters {
  readonly sentBytes: number;
  readonly receivedBytes: number;
  readonly originEgressBytes: number;
}

/** The current limits. Infinity means unlimited. */
export interface SwarmRates {
  readonly uploadBytesPerSecond: number;
  readonly downloadBytesPerSecond: number;
  /** This host's own setting for the cluster-wide limit. `SwarmStats.quota` contains the limit that is in effect. */
  readonly originBytesPerSecond: number;
  readonly originReads: number;
}

/** Why a seeder has not stopped yet. */
export interface LeaveStatus {
  readonly mayLeave: boolean;
  readonly waitedMs: number;
  /** The number of segments that nodes need and that fewer than three nodes hold. */
  readonly unsafeSegments: number;
  /** The nodes that need those segments. */
  readonly needers: readonly PeerId[];
}
