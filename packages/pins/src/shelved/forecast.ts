/** What a seeder foretells about the unshelve of each shelved snapshot. */
import type { ImageRef } from '@quarry/content';

/**
 * Why compute hosts lack chunks of a snapshot.
 * - `copying`: it has a place, and its copy runs or waits for its turn.
 * - `no-capacity`: no selected host has room for it beside the copies that are worth more.
 * - `no-host`: no approved host can take a copy.
 * - `no-group`: the cluster has several groups, and the host that has shelved it is unknown.
 * - `replication-off`: `pins.shelvedReplicas` allows no copy on another host.
 * - `hosts-offline`: its hosts have left, or may not have returned since the start of the seeder.
 * - `already-read`: the seeder has read it unasked once, and these chunks are lost.
 * - `seeder-refused`: the seeder does not read it. The detail says why.
 * - `replication-failed`: its host cannot complete the copy. The detail says why.
 * - `old`: it is older than `pins.recentMs`, so it gets no new copy.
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
  'old',
] as const;
export type UnreadyReason = (typeof unreadyReasons)[number];

export interface Unready {
  readonly reason: UnreadyReason;
  /** A clause for operators, from the seeder or the host. */
  readonly detail?: string | undefined;
  /** For `no-capacity`: by how much the caches of the hosts must grow for one copy of it. */
  readonly missingCacheBytes?: number | undefined;
}

export interface SnapshotForecast {
  readonly image: ImageRef;
  readonly name: string;
  /** Time since Glance has created it. */
  readonly ageMs: number;
  /** Whether it is at most `pins.recentMs` old. */
  readonly isRecent: boolean;
  /** Bytes that would leave the store if it were unshelved now. 0 also if only a seeder's cache has it. */
  readonly storeBytes: number;
  /** Undefined: it is ready. */
  readonly unready: Unready | undefined;
}

/** The reads of shelved snapshots from the store for which no download has waited, on this seeder. */
export interface BackgroundReads {
  /** Since the start of the daemon. */
  readonly bytes: number;
  /** The mean speed of the reads that run now. */
  readonly bytesPerSecond: number;
}
