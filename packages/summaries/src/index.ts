/** The reports that a daemon provides to the CLI and the web console. See ../README.md. */
export { readyText, unreadyText, type ReadinessCounts } from './readiness-text.ts';

/**
 * The GET endpoints that the console reads, all of which return JSON. Times are in Unix milliseconds, sizes in bytes,
 * and rates in bytes per second. Null means unlimited or unknown.
 */
export const summaryPaths = {
  session: '/v1/summary/session',
  overview: '/v1/summary/overview',
  cluster: '/v1/summary/cluster',
  /** `ListedHost[]`, sorted by name. Available only on a seeder. */
  hostList: '/v1/hosts',
  /** Running downloads on this daemon, and on the members that report theirs. */
  transfers: '/v1/summary/transfers',
  /**
   * Finished downloads of one node, newest first. Append `/<fetch>` for a single download with its explanation, or
   * `?host=<peer>` for the downloads of another node.
   */
  fetches: '/v1/summary/fetches',
  /** The failed, slowest and most recent finished downloads on this daemon, and on the members that report theirs. */
  clusterFetches: '/v1/summary/cluster-fetches',
  /** `ShelvedHistory`. Available only on a seeder. */
  shelvedHistory: '/v1/summary/shelved-history',
  health: '/v1/summary/health',
  /** `ImageDistribution`. Available only on a seeder. */
  distribution: '/v1/summary/distribution',
} as const;

/** The current session, and the operator's settings on the daemon that serves this request. */
export interface SessionSummary {
  /** The name of the user in the console or on the Unix socket. */
  readonly caller: string;
  /** Whether the caller is allowed to make changes. */
  readonly mayControl: boolean;
  /** The responding daemon's peer ID. */
  readonly self: string;
  /** The responding daemon's host name. */
  readonly host: string;
  readonly role: 'node' | 'seeder';
  readonly zone: string;
  readonly version: string;
  readonly startedAtMs: number;
  /** Whether reads from Glance are paused. A paused seeder also sends no data. */
  readonly isPaused: boolean;
  readonly limits: Limits;
}

/** Limits in bytes per second, or in concurrent reads. Null means unlimited. */
export interface Limits {
  /** Limits on the traffic that this node sends to and receives from other nodes. */
  readonly uploadBytesPerSecond: number | null;
  readonly downloadBytesPerSecond: number | null;
  /** Cluster-wide limits on reads from the origin, as known to this node. */
  readonly originBytesPerSecond: number | null;
  readonly originReads: number | null;
}

/** An entry in the host list. There is one entry per certificate. */
export interface ListedHost {
  readonly peer: string;
  readonly name: string;
  readonly role: 'node' | 'seeder';
  readonly zone: string;
  /**
   * `waiting` means that the host joined with a token. No private image is pinned on it until an operator approves it.
   */
  readonly state: 'waiting' | 'approved' | 'banned' | 'removed';
  /** The group from the host's most recent approval, or null if it has never been approved. */
  readonly group: string | null;
  readonly hasClusterKey: boolean;
  /** The IP address from which the host joined, or empty if unknown. */
  readonly address: string;
  /** Empty if the host has never connected. */
  readonly version: string;
  readonly isConnected: boolean;
  /** Null if this seeder has never seen the host. */
  readonly lastContactMs: number | null;
  /** Bytes that the host has pinned on behalf of other hosts. Null if it is offline or does not respond. */
  readonly keptBytes: number | null;
}

/** Identifies the caller for access control and the audit log. */
export type Caller =
  /** A caller on the Unix socket, which only its owner can open. `claimedUser` is not verified. */
  | { readonly via: 'socket'; readonly ownerUid: number; readonly claimedUser: string | undefined }
  /** A web console user, with the name and role from their token. */
  | { readonly via: 'console'; readonly name: string; readonly role: 'public' | 'read' | 'control' }
  /** Another node, with its verified peer ID. `for` is the original caller, as claimed by that node. */
  | { readonly via: 'swarm'; readonly peer: string; readonly for?: string };

/**
 * One line of the audit log. Each change produces two lines: the request, written before the change is made, and the
 * result. A refused attempt produces only the result line, as does an event (`join`, `approve`, `remove` or `key`).
 */
export interface AuditEntry {
  /** ISO 8601 timestamp in UTC, from this host's clock. */
  readonly at: string;
  /** An increasing sequence number, shared by both lines of a change. */
  readonly change: number;
  readonly phase: 'asked' | 'done' | 'failed';
  /** `limits`, `ban`, `purge`, ... */
  readonly action: string;
  readonly who: Caller;
  /** The request with secrets removed, truncated if it is long. */
  readonly what: unknown;
  /** The changed value before and after the change, where applicable. */
  readonly before?: unknown;
  readonly after?: unknown;
  readonly error?: { readonly code: string; readonly message: string };
}

export interface ClusterSummary {
  /** The responding daemon's peer ID. */
  readonly self: string;
  /** The tracker's peer ID, or null while the daemon is looking for a tracker. */
  readonly tracker: string | null;
  /** All cluster members, including this daemon. */
  readonly members: readonly MemberSummary[];
}

/** The state of a host as set by an operator. */
export type OperatorState = 'ok' | 'draining' | 'paused';

/** A cluster member, as seen by the responding daemon. */
export interface MemberSummary {
  readonly peer: string;
  /** The host's name or address, or empty if unknown. */
  readonly host: string;
  readonly zone: string;
  readonly role: 'node' | 'seeder';
  /** `silent` means offline. `passthrough` means that the host only forwards Nova's requests to Glance. */
  readonly state: OperatorState | 'banned' | 'silent' | 'passthrough';
  /** Why the member is banned. */
  readonly reason?: string;
  /** The statistics that the member reported, or null if there are none. */
  readonly stats: MemberStats | null;
}

export interface MemberStats {
  readonly state: OperatorState;
  readonly version: string;
  readonly atMs: number;
  /** The uncompressed size of the cached chunks, and the cache size limit. */
  readonly presentBytes: number;
  readonly maxBytes: number;
  readonly sentBytesPerSecond: number;
  readonly receivedBytesPerSecond: number;
  /** The rate of reads from Glance for this member. */
  readonly originBytesPerSecond: number;
  /** Number of running downloads. */
  readonly fetches: number;
  readonly rssBytes: number;
}

/** Uncompressed bytes, broken down by source. */
export interface BytesBySource {
  readonly local: number;
  readonly peer: number;
  readonly seeder: number;
  readonly origin: number;
}

/** Adds the name or address of the downloading host, which is empty if unknown. */
export type WithHost<T extends { readonly node: string }> = T & { readonly host: string };

/**
 * Why a host downloads an image.
 * - `gateway`: Nova requested it.
 * - `file`: `quarry fetch` requested it.
 * - `base`: to write a whole base file.
 * - `lazy`: to fill a lazy file.
 * - `unshelve`: to prepare an instance's disk.
 * - `prefetch`: to download a pinned image, such as a replica of a shelved snapshot.
 * - `seed`: a seeder fetches it from other hosts in order to sign it.
 */
export type DownloadVia = 'gateway' | 'file' | 'base' | 'lazy' | 'unshelve' | 'prefetch' | 'seed' | 'shelve';

const PURPOSES: Readonly<Record<DownloadVia, string>> = {
  gateway: 'ordinary download',
  file: 'quarry fetch',
  base: 'base file',
  lazy: 'lazy base file',
  unshelve: 'fast unshelve',
  prefetch: 'prefetch or replica',
  seed: 'signing',
  shelve: 'shelve',
};

/**
 * Returns the display name of a download's purpose. An unknown purpose, which a host running another version can
 * report, is returned unchanged.
 */
export function purposeOf(via: string): string {
  return Object.hasOwn(PURPOSES, via) ? PURPOSES[via as DownloadVia] : via;
}

/** The fields shared by running and finished downloads. */
interface DownloadOnHost {
  /** The download's ID, which is unique per host. */
  readonly fetch: string;
  readonly image: string;
  /** The image's name, shortened for display. Undefined if the host that responds does not know it. */
  readonly imageName?: string | undefined;
  /** The downloading host's peer ID. */
  readonly node: string;
  readonly zone: string;
  readonly via: string;
  /** Unix milliseconds. */
  readonly beganAtMs: number;
  readonly bytesBySource: BytesBySource;
}

export interface RunningSummary extends DownloadOnHost {
  /** The sum of `bytesBySource`. */
  readonly doneBytes: number;
  /** Null until the total is known. */
  readonly totalBytes: number | null;
  /** The download's receive rate over the last few seconds. */
  readonly bytesPerSecond: number;
  readonly etaMs: number | null;
  /** Whether the download is waiting for a seeder to read and sign the image. */
  readonly isAwaitingSeeder?: boolean | undefined;
}

/**
 * Whether downloads spent most of their time waiting for the Glance store (directly, or through a seeder or a limit) or
 * for something else.
 */
export type Bottleneck = 'store' | 'other';

/** The `cause` of a download that was too fast to have one. */
export const NO_BOTTLENECK = 'no bottleneck';

/** A finished download. */
export interface DownloadSummary extends DownloadOnHost {
  readonly durationMs: number;
  /** Whether the download succeeded. Also true if Quarry itself canceled it, in which case `cause` gives the reason. */
  readonly isOk: boolean;
  readonly error: string | null;
  /** The sum of `bytesBySource`. */
  readonly imageBytes: number;
  /** What took the most time, such as waiting for the seeder. For a failed download, why it failed. */
  readonly cause: string;
  /** A machine-readable classification of `cause`. */
  readonly bottleneck?: Bottleneck | undefined;
  /** Why all data came from the origin or a seeder, for example because no other host had the image. */
  readonly whyNotShared?: string | undefined;
  /** How the changed blocks were written to a prepared disk. `fetched` means that some were not cached on this host. */
  readonly changes?: 'cloned' | 'copied' | 'fetched' | undefined;
  /** Set for an unshelve that did not receive a prepared disk, or that read its data from the Glance store. */
  readonly slowUnshelve?: UnshelveCause | undefined;
}

export interface UnshelveCause {
  /** A label value of `quarry_slow_unshelves_total`, such as `nova-url`. */
  readonly cause: string;
  /** The explanation, as a clause without a final period. */
  readonly reason: string;
  /** What the operator can do, in one or more sentences. */
  readonly fix: string;
}

export interface DownloadExplanation extends DownloadSummary {
  /** The explanation as prose. Each entry contains one or more sentences. */
  readonly words: readonly string[];
  /** The time attributed to each cause. The entries add up to the download's duration. */
  readonly waits: readonly { readonly cause: string; readonly ms: number }[];
  /** The download's phases in chronological order. Times are in milliseconds since it started. */
  readonly timeline: readonly {
    readonly fromMs: number;
    readonly toMs: number;
    readonly what: string;
    readonly from: string | null;
    readonly bytes: number;
  }[];
}

export interface HealthSummary {
  /** The most severe level among the findings. */
  readonly level: FindingLevel;
  readonly findings: readonly Finding[];
}

export type FindingLevel = 'ok' | 'warning' | 'error';

export interface Finding {
  /** The name of the check: `disk-space`, `glance`, `clock`, ... */
  readonly check: string;
  readonly level: FindingLevel;
  /** The result in one sentence. */
  readonly message: string;
  /** What the operator should do, or empty if no action is needed. */
  readonly advice: string;
  /** The topic of the daemon warning that reports the same problem, if any. */
  readonly topic?: string;
}

export interface ImageListing {
  readonly image: string;
  /** The image's name, or its ID if it has no name. */
  readonly name: string;
  readonly imageBytes: number;
  readonly dedupScope: string;
  readonly hash?: string | undefined;
  readonly publisher: string;
  readonly isTrusted: boolean;
  /** Bytes of the image cached on this host. Undefined if this host does not know the image's chunks. */
  readonly localBytes?: number | undefined;
  /** Bytes of the raw image cached on this host. Undefined if this host has no raw image for the image. */
  readonly rawImageBytes?: number | undefined;
  readonly isPinned: boolean;
  /** Requests per day. */
  readonly perDay: number;
}

/** Which compute hosts have cached or are prefetching each image, according to the hosts themselves. */
export interface ImageDistribution {
  /** When the hosts were queried. In a large cluster, a result is reused for up to a minute. */
  readonly atMs: number;
  /** All compute hosts, sorted by name. `DistributedImage` refers to them by index. */
  readonly hosts: readonly ComputeHost[];
  /** Omits the images that no host has cached or is prefetching. */
  readonly images: readonly DistributedImage[];
}

export interface ComputeHost {
  readonly name: string;
  readonly zone: string;
  /** The images and prefetches of a host are known only if it is `reporting`. */
  readonly state: 'reporting' | 'unresponsive' | 'offline';
}

export interface DistributedImage {
  readonly image: string;
  /** The hosts that have cached the entire image or its entire raw image, whether or not it is pinned there. */
  readonly cachedOn: readonly number[];
  readonly prefetch?: PrefetchSummary | undefined;
}

/** The prefetch pins of one image. A host that refused the prefetch has no pin, so it is not included. */
export interface PrefetchSummary {
  readonly pinnedOn: readonly number[];
  /** How many of those hosts have finished downloading. */
  readonly completeHosts: number;
  /** The hosts whose last attempt failed. They retry automatically. */
  readonly failures: readonly { readonly host: number; readonly reason: string }[];
  /** The progress that `quarry pin` shows, from 0 to 100. Null until a host has the image's manifest. */
  readonly percent: number | null;
  /** When the first and the last pin expire. Null if a pin lasts until the image is deleted. */
  readonly firstExpiryMs: number | null;
  readonly lastExpiryMs: number | null;
}

/**
 * A cluster overview, shown on the console's Overview page and in the load test report. A node reports only itself.
 * "The store" is Glance's storage backend, and data sent by seeders counts as read from the store.
 */
export interface Overview {
  readonly atMs: number;
  readonly store: OriginTraffic;
  /** Null if savings were not measured, as in a load test report. */
  readonly saved: { readonly today: Savings; readonly week: Savings } | null;
  /**
   * The hosts in the current burst of downloads (a storm), or in the most recent one. Hosts that have finished remain
   * listed until the next storm.
   */
  readonly hosts: readonly HostProgress[];
  /**
   * Problems across the cluster: offline, paused and full hosts, and failed downloads. There is one finding per kind,
   * and its level is never `ok`. Display them in one list with the findings from `summaryPaths.health`. If a check
   * appears in both, the finding here is newer.
   */
  readonly attention?: readonly Finding[];
  /** Available only on a seeder. */
  readonly shelved?: ShelvedSummary | undefined;
  /** Set if the statistics cover only one host: a sentence that says so, and where to view the entire cluster. */
  readonly onlyThisHost?: string;
}

/** Traffic over the last few minutes, with one sample per `everyMs`. The last sample ends at `Overview.atMs`. */
export interface OriginTraffic {
  readonly everyMs: number;
  /** Bytes read from the Glance store. */
  readonly sentBytes: readonly number[];
  /** Image bytes delivered by hosts. Without Quarry, all of them would have been read from the Glance store. */
  readonly deliveredBytes: readonly number[];
  /** The operator's rate limit, or null if there is none. */
  readonly limitBytesPerSecond: number | null;
  /** The speed of the Glance store's network link, or null if unknown. */
  readonly linkBytesPerSecond: number | null;
}

/**
 * The total delivered by hosts is the sum of `bytesBySource` and `runningBytes`. Savings from sharing are that total
 * minus `plainSentBytes`, and savings from compression are `plainSentBytes` minus `sentBytes`. Prefetches read from the
 * store without delivering anything to Nova, so savings can be negative.
 */
export interface Savings {
  readonly bytesBySource: BytesBySource;
  /** Bytes of downloads in progress, which move to `bytesBySource` when they finish. Defaults to 0. */
  readonly runningBytes?: number;
  /** Bytes read from the Glance store, after compression. */
  readonly sentBytes: number;
  /** `sentBytes` before compression. Defaults to the sum of the `seeder` and `origin` sources. */
  readonly plainSentBytes?: number;
  /**
   * Bytes read from the Glance store without Quarry, if a load test measured them. Defaults to the total of all
   * downloads.
   */
  readonly baselineBytes?: number;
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
