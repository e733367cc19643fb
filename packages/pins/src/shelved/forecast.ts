/** Types for a seeder's prediction of what unshelving each shelved snapshot would require. */
import type { ImageRef } from '@quarry/content';

/**
 * Why compute hosts are missing chunks of a snapshot.
 * - `replicating`: a host is assigned, and replication is in progress or queued.
 * - `no-capacity`: no candidate host has space for it alongside higher-priority replicas.
 * - `no-host`: no approved host can accept a replica. `detail` says how many hosts are awaiting approval, if any.
 * - `no-group`: the shelving host is unknown, and either no host group or several have served the project.
 * - `replication-off`: `pins.shelvedReplicas` does not allow a replica on another host.
 * - `hosts-offline`: the hosts that hold it are disconnected, or may not have reconnected since the seeder started.
 * - `already-read`: the seeder has already read it once in the background, and those chunks have been lost.
 * - `seeder-refused`: the seeder refuses to read it. `detail` explains why.
 * - `replication-failed`: the assigned host cannot complete the replica. `detail` explains why.
 * - `purged`: an operator has purged it from the cluster.
 * - `old`: it is older than `pins.recentMs`, so no new replica is created.
 */
export const unreadyReasons = [
  'replicating',
  'no-capacity',
  'no-host',
  'no-group',
  'replication-off',
  'hosts-offline',
  'already-read',
  'seeder-refused',
  'replication-failed',
  'purged',
  'old',
] as const;
export type UnreadyReason = (typeof unreadyReasons)[number];

export interface Unready {
  readonly reason: UnreadyReason;
  /** An explanation for operators from the seeder or the host, phrased as a clause. */
  readonly detail?: string | undefined;
  /** For `no-capacity`: how much additional cache the hosts need to store one replica of the snapshot. */
  readonly missingCacheBytes?: number | undefined;
}

export interface SnapshotForecast {
  readonly image: ImageRef;
  readonly name: string;
  /** Time since the snapshot was created in Glance. */
  readonly ageMs: number;
  /** Whether the snapshot is at most `pins.recentMs` old. */
  readonly isRecent: boolean;
  /**
   * Bytes that an unshelve would read from the Glance store right now. Also 0 if only a seeder has the snapshot cached.
   */
  readonly storeBytes: number;
  /** Why the snapshot is not ready, or undefined if it is ready. */
  readonly unready: Unready | undefined;
}

/**
 * This seeder's background reads of shelved snapshots from the Glance store: reads that no download was waiting for.
 */
export interface BackgroundReads {
  /** Total since daemon startup. */
  readonly bytes: number;
  /** The mean rate of the reads in progress. */
  readonly bytesPerSecond: number;
}
