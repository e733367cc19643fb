/** How much unshelving all shelved instances would read from the Glance store right now, and why. */
export interface ShelvedSummary {
  /** The total number of shelved snapshots, and how many of them have all their chunks on connected compute hosts. */
  readonly snapshots: number;
  readonly readySnapshots: number;
  /** How many of the other snapshots a seeder can serve from its cache. They add nothing to `storeBytes`. */
  readonly seederSnapshots: number;
  /** Bytes that would be read from the Glance store, summed over all snapshots. */
  readonly storeBytes: number;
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
