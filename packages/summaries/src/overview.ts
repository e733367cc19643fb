import type { Bottleneck, BytesBySource } from './downloads.ts';
import type { ClusterSavings } from './savings.ts';
import type { ShelvedSummary } from './shelved.ts';

/** A cluster overview, shown on the console's Overview page and in the load test report. A node reports only itself. */
export interface Overview {
  readonly atMs: number;
  readonly store: OriginTraffic;
  /** Null on a node, and on a seeder that cannot get the hosts' totals from the tracker. */
  readonly savings?: ClusterSavings | null;
  /**
   * The hosts in the current burst of downloads (a storm), or in the most recent one. Hosts that have finished remain
   * listed until the next storm.
   */
  readonly hosts: readonly HostProgress[];
  /** Available only on a seeder. */
  readonly shelved?: ShelvedSummary | undefined;
  /** Set if the statistics cover only one host: a sentence that says so, and where to view the entire cluster. */
  readonly onlyThisHost?: string;
}

/** Traffic over the last few minutes, with one sample per `everyMs`. The last sample ends at `Overview.atMs`. */
export interface OriginTraffic {
  readonly everyMs: number;
  /** Bytes that count toward the Glance read limit: those read from the store, and those sent by seeders. */
  readonly sentBytes: readonly number[];
  /** Image bytes delivered by hosts. Without Quarry, all of them would have been read from the Glance store. */
  readonly deliveredBytes: readonly number[];
  /** The operator's rate limit, or null if there is none. */
  readonly limitBytesPerSecond: number | null;
  /** The speed of the Glance store's network link, or null if unknown. */
  readonly linkBytesPerSecond: number | null;
}

/** The combined progress of one host's downloads during a storm. */
export interface HostProgress {
  readonly host: string;
  readonly zone: string;
  readonly downloads: {
    readonly running: number;
    /** How many of the running downloads are waiting for a seeder to read and sign their image. Default: 0. */
    readonly waiting?: number;
    readonly done: number;
    readonly failed: number;
  };
  /** Bytes that the downloads need, excluding zeros. The sum of `bytesBySource` is the amount received so far. */
  readonly totalBytes: number;
  readonly bytesBySource: BytesBySource;
  /** Time during which at least one of the host's downloads was running. */
  readonly elapsedMs: number;
  /** Idle time between the downloads, which `elapsedMs` excludes. Default: 0. */
  readonly gapsMs?: number;
  /** Estimated time remaining, or null if unknown. */
  readonly etaMs: number | null;
  /** What took most of the host's time, as worded by `quarry explain`. Empty if unknown. */
  readonly cause: string;
  /** A machine-readable classification of `cause`, or undefined if unknown. */
  readonly bottleneck?: Bottleneck | undefined;
}
