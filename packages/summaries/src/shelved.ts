import type { DownloadExplanation } from './downloads.ts';

/** How much unshelving all shelved instances would read from the Glance store right now, and why. */
export interface ShelvedSummary {
  /** The total number of shelved snapshots, and how many of them have all their chunks on connected compute hosts. */
  readonly snapshots: number;
  readonly readySnapshots: number;
  /** How many of the other snapshots a seeder can serve from its cache. They add nothing to `storeBytes`. */
  readonly seederSnapshots: number;
  /** Bytes that would be read from the Glance store, summed over all snapshots. */
  readonly storeBytes: number;
  /** See `ReadinessCounts`. */
  readonly slowHosts?: string | undefined;
  /** Why these results may be inaccurate. */
  readonly caveat?: string | undefined;
  /** The number of snapshots that are at most `pins.recentMs` old, and how many of those are ready. */
  readonly recentSnapshots: number;
  readonly readyRecentSnapshots: number;
  /** The additional cache space, across all hosts, that is needed to store one replica of every recent snapshot. */
  readonly missingCacheBytes: number;
  /** Why the remaining snapshots are not ready. Warnings come first, then reasons by descending snapshot count. */
  readonly reasons: readonly UnreadySummary[];
  /** This seeder's background reads of snapshots: the total since startup, and the current rate. */
  readonly backgroundReads: { readonly bytes: number; readonly bytesPerSecond: number };
}

/** The shelved snapshots that are not ready for the same reason. */
export interface UnreadySummary {
  /** A stable identifier, such as `no-capacity`. */
  readonly reason: string;
  readonly snapshots: number;
  /** The sum of what each of these snapshots would read from the Glance store. */
  readonly storeBytes: number;
  /** Whether these snapshots should be ready, but will not be without operator action. */
  readonly isWarning: boolean;
  /** The reason and its fix, as complete sentences. */
  readonly message: string;
  readonly fix: string;
}

export interface ShelvedSample extends Pick<ShelvedSummary, 'recentSnapshots' | 'readyRecentSnapshots' | 'storeBytes'> {
  readonly atMs: number;
}

/** The samples from the last week, oldest first. There are no samples for periods when the seeder was down. */
export interface ShelvedHistory {
  readonly everyMs: number;
  readonly samples: readonly ShelvedSample[];
}

/** A snapshot in Glance, as `quarry shelved` lists it. See `SnapshotForecast` in the `pins` package. */
export interface ShelvedSnapshot {
  readonly image: string;
  readonly name: string;
  /** The snapshot's `instance_uuid` property and its owner, if it has them. */
  readonly instance?: string | undefined;
  readonly project?: string | undefined;
  readonly ageMs: number;
  readonly storeBytes: number;
  /** Undefined if the snapshot is ready. */
  readonly unready: { readonly reason: string; readonly detail?: string | undefined } | undefined;
}

/** A snapshot that is not ready. `state` is its `UnreadySummary.reason`. */
export interface UnreadySnapshot extends ShelvedSnapshot {
  readonly state: string;
  /** Unix milliseconds. */
  readonly createdAtMs: number;
}

/** What the hosts have recorded about an instance's shelves and unshelves. `quarry explain` and the console show it. */
export interface InstanceHistory {
  /** The snapshots' `instance_uuid` property and their owner. Null if unknown. */
  readonly instance: string | null;
  readonly project: string | null;
  /** Oldest first. Empty if nothing matched. */
  readonly snapshots: readonly SnapshotHistory[];
  /** The hosts whose events are missing. */
  readonly unreachable: readonly UnreachableHost[];
  /** Sentences about what the history lacks, including the unreachable hosts. */
  readonly notes: readonly string[];
}

export interface UnreachableHost {
  readonly node: string;
  readonly host: string;
  /** Such as `offline`. */
  readonly reason: string;
}

export interface SnapshotHistory {
  readonly image: string;
  readonly name: string | null;
  readonly project: string | null;
  /** Oldest first, each by the clock of its host. */
  readonly events: readonly SnapshotEvent[];
  /** Sentences about missing events, whether the snapshot is ready, and how to fix a slow unshelve. */
  readonly notes: readonly string[];
}

export interface SnapshotEvent {
  readonly kind: 'shelve' | 'replica' | 'unshelve';
  /** `ok`, `failed`, `running`, `slow` for an unshelve, or `partial` or `removed` for a replica. */
  readonly result: string;
  /** The host's peer ID and name. */
  readonly node: string;
  readonly host: string;
  /** Unix milliseconds. */
  readonly beganAtMs: number;
  readonly durationMs: number;
  /** Nova's request ID, if it sent one. */
  readonly requestId?: string | undefined;
  /** What happened, as a clause. */
  readonly text: string;
  /** Set for a finished unshelve. */
  readonly download?: DownloadExplanation | undefined;
}
