/** summaries: what a daemon reports to the command line and to the web console. A browser loads it, too. */

/**
 * Addresses of what the console reads: GET, JSON. Times are Unix milliseconds, sizes bytes, rates bytes per second.
 * Null: no limit, or unknown.
 */
export const summaryPaths = {
  session: '/v1/summary/session',
  overview: '/v1/summary/overview',
  cluster: '/v1/summary/cluster',
  /** `ListedHost[]`, sorted by name. Only a seeder answers. */
  hostList: '/v1/hosts',
  /** Running downloads of this daemon, and of members that report theirs. */
  transfers: '/v1/summary/transfers',
  /**
   * Ended downloads of one node, the latest first. `/<fetch>`: one of them with its explanation. `?host=<peer>`: those
   * of another node.
   */
  fetches: '/v1/summary/fetches',
  /** Ended downloads of this daemon and of members that report theirs: the failed, the slowest and the latest ones. */
  clusterFetches: '/v1/summary/cluster-fetches',
  /** `ShelvedHistory`. Only a seeder answers. */
  shelvedHistory: '/v1/summary/shelved-history',
  health: '/v1/summary/health',
  /** `/<image>`: number of other compute hosts that have the rarest chunk of the image. Null: unknown. */
  copies: '/v1/summary/copies',
} as const;

/** The current session, and the settings of an operator on the answering daemon. */
export interface SessionSummary {
  /** Name of the user, in the console or on the unix socket. */
  readonly caller: string;
  /** Whether the caller may change anything. */
  readonly mayControl: boolean;
  /** Peer id of the daemon that answers. */
  readonly self: string;
  /** Name of its host. */
  readonly host: string;
  readonly role: 'node' | 'seeder';
  readonly zone: string;
  readonly version: string;
  readonly startedAtMs: number;
  /** Reads from Glance are paused, and a seeder sends nothing. */
  readonly isPaused: boolean;
  readonly limits: Limits;
}

/** Limits in bytes per second, or number of reads. Null: no limit. */
export interface Limits {
  /** Limits on what this node sends to other nodes, and receives from them. */
  readonly uploadBytesPerSecond: number | null;
  readonly downloadBytesPerSecond: number | null;
  /** Limits for the whole cluster, as this node knows them. */
  readonly originBytesPerSecond: number | null;
  readonly originReads: number | null;
}

/** A certificate in the list of hosts. */
export interface ListedHost {
  readonly peer: string;
  readonly name: string;
  readonly role: 'node' | 'seeder';
  readonly zone: string;
  /** `waiting`: the host has joined with a token, and gets no private image by a pin until an operator approves it. */
  readonly state: 'waiting' | 'approved' | 'banned' | 'removed';
  /** The group of its last approval. Null: it has had none. */
  readonly group: string | null;
  readonly hasClusterKey: boolean;
  /** The IP address from which it has joined. Empty: unknown. */
  readonly address: string;
  /** Empty: it has never connected. */
  readonly version: string;
  readonly isConnected: boolean;
  /** Null: this seeder has never seen it. */
  readonly lastContactMs: number | null;
  /** What its pins keep for other hosts. Null: it is absent, or does not answer. */
  readonly keptBytes: number | null;
}

/** The caller, for access decisions and the audit log. */
export type Caller =
  /** Only the owner can open the socket. The user name is not verified. */
  | { readonly via: 'socket'; readonly ownerUid: number; readonly claimedUser: string | undefined }
  /** A user of the web console, with the name and the role of its token. */
  | { readonly via: 'console'; readonly name: string; readonly role: 'public' | 'read' | 'control' }
  /** Another node, with its verified peer id. `for` is what that node says about its own caller. */
  | { readonly via: 'swarm'; readonly peer: string; readonly for?: string };

/**
 * One line of the audit log. Each change has two: the request, written before the change is made, and its result. A
 * refused attempt has only the second, and so has an event: `join`, `approve`, `remove` or `key`.
 */
export interface AuditEntry {
  /** ISO 8601, UTC, by this host's clock. */
  readonly at: string;
  /** The same number in both lines of a change. It grows with each change. */
  readonly change: number;
  readonly phase: 'asked' | 'done' | 'failed';
  /** `limits`, `ban`, `purge`, ... */
  readonly action: string;
  readonly who: Caller;
  /** The request without secrets. A long one is truncated. */
  readonly what: unknown;
  /** The value that was changed, if there is one. */
  readonly before?: unknown;
  readonly after?: unknown;
  readonly error?: { readonly code: string; readonly message: string };
}

export interface ClusterSummary {
  /** Peer id of the daemon that answers. */
  readonly self: string;
  /** Peer id of the host that is the tracker. Null: the daemon is looking for one. */
  readonly tracker: string | null;
  /** Including this daemon. */
  readonly members: readonly MemberSummary[];
}

/** The state that an operator has set. */
export type OwnState = 'ok' | 'draining' | 'paused';

/** A member as the answering daemon knows it. */
export interface MemberSummary {
  readonly peer: string;
  /** The name or address of the host. Empty: unknown. */
  readonly host: string;
  readonly zone: string;
  readonly role: 'node' | 'seeder';
  /** `silent`: absent. `passing`: the host only passes Nova's requests on to Glance. */
  readonly state: OwnState | 'banned' | 'silent' | 'passthrough';
  /** Why it is banned. */
  readonly reason?: string;
  /** The figures that the member reported. Null: none. */
  readonly stats: MemberStats | null;
}

export interface MemberStats {
  readonly state: OwnState;
  readonly version: string;
  readonly atMs: number;
  /** Uncompressed size of the chunks, and the maximum. */
  readonly presentBytes: number;
  readonly maxBytes: number;
  readonly sentBytesPerSecond: number;
  readonly receivedBytesPerSecond: number;
  /** Rate of reads from Glance for this member. */
  readonly originBytesPerSecond: number;
  /** Number of running downloads. */
  readonly fetches: number;
  readonly rssBytes: number;
}

/** Uncompressed data by source. */
export interface BytesBySource {
  readonly local: number;
  readonly peer: number;
  readonly seeder: number;
  readonly origin: number;
}

/** Adds the name or address of the host that downloads. Empty: unknown. */
export type WithHost<T extends { readonly node: string }> = T & { readonly host: string };

/**
 * Why a host downloads an image.
 * - `gateway`: Nova has requested it. `file`: `quarry fetch` has.
 * - `base`: for a whole base file. `lazy`: for a lazy file. `unshelve`: for the disk of an instance.
 * - `prefetch`: a pin keeps it for later, such as the copy of a shelved snapshot.
 * - `seed`: a seeder takes it from other hosts to sign it.
 */
export type DownloadVia = 'gateway' | 'file' | 'base' | 'lazy' | 'unshelve' | 'prefetch' | 'seed';

const PURPOSES: Readonly<Record<DownloadVia, string>> = {
  gateway: 'ordinary download',
  file: 'quarry fetch',
  base: 'base file',
  lazy: 'lazy base file',
  unshelve: 'fast unshelve',
  prefetch: 'copy for later',
  seed: 'signing',
};

/** The purpose of a download in words. A host with another version can name an unknown purpose. */
export function purposeOf(via: string): string {
  return Object.hasOwn(PURPOSES, via) ? PURPOSES[via as DownloadVia] : via;
}

/** The fields that running and ended downloads have in common. */
interface DownloadOnHost {
  /** The id of the download. It is unique on its host. */
  readonly fetch: string;
  readonly image: string;
  /** Peer id of the host. */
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
  /** Null: not known yet. */
  readonly totalBytes: number | null;
  /** The rate at which the download has received data in the last seconds. */
  readonly bytesPerSecond: number;
  readonly etaMs: number | null;
}

/** Whether downloads have mostly waited for the store, also through a seeder or a limit, or for something else. */
export type Bottleneck = 'store' | 'other';

/** A download that has ended. */
export interface DownloadSummary extends DownloadOnHost {
  readonly durationMs: number;
  /** Also true if Quarry has cancelled its own work. `cause` then has the reason. */
  readonly isOk: boolean;
  readonly error: string | null;
  /** The sum of `bytesBySource`. */
  readonly imageBytes: number;
  /** What took most of the time, such as `waiting for the seeder`. Of a failed download: why it failed. */
  readonly cause: string;
  /** The kind of `cause`, for programs. */
  readonly bottleneck?: Bottleneck | undefined;
  /** Why all data came from the origin or a seeder, such as `no other host had the image`. */
  readonly whyNotShared?: string | undefined;
  /** How the changes of a prepared disk got into it. `fetched`: some were not on this host. */
  readonly changes?: 'cloned' | 'copied' | 'fetched' | undefined;
  /** Set for an unshelve that got no prepared disk, or whose bytes came from the store. */
  readonly slowUnshelve?: UnshelveCause | undefined;
}

export interface UnshelveCause {
  /** A label of `quarry_slow_unshelves_total`, such as `nova-url`. */
  readonly cause: string;
  /** A clause without a full stop. */
  readonly reason: string;
  /** One or more sentences. */
  readonly fix: string;
}

export interface DownloadExplanation extends DownloadSummary {
  /** One or more sentences. */
  readonly words: readonly string[];
  /** Duration of each cause. Together they are the duration of the download. */
  readonly waits: readonly { readonly cause: string; readonly ms: number }[];
  /** The periods in order. Times are in milliseconds since the start. */
  readonly timeline: readonly {
    readonly fromMs: number;
    readonly toMs: number;
    readonly what: string;
    readonly from: string | null;
    readonly bytes: number;
  }[];
}

export interface HealthSummary {
  /** The worst of the findings. */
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
  /** What the operator should do. Empty: nothing. */
  readonly advice: string;
  /** The topic of the daemon's warning that reports the same problem, if there is one. */
  readonly topic?: string;
}

export interface ImageListing {
  readonly image: string;
  /** The id, if the image has no name. */
  readonly name: string;
  readonly imageBytes: number;
  readonly dedupScope: string;
  readonly hash?: string | undefined;
  readonly publisher: string;
  readonly isTrusted: boolean;
  /** Bytes of the image that are on this host. Undefined: the chunks of the image are unknown here. */
  readonly localBytes?: number | undefined;
  /** Bytes of the image's raw image that are on this host. Undefined: this host has no raw image of it. */
  readonly rawImageBytes?: number | undefined;
  readonly isPinned: boolean;
  /** Requests per day. */
  readonly perDay: number;
}

/**
 * The picture of a cluster: the first page of the console, and the report of a storm. A node shows only itself. "The
 * store" is the storage behind Glance; what seeders send counts as leaving it.
 */
export interface Overview {
  readonly atMs: number;
  readonly store: OriginTraffic;
  /** Null: not counted, as in the report of a storm. */
  readonly saved: { readonly today: Savings; readonly week: Savings } | null;
  /** The hosts of the running storm, or else of the last one. Hosts that have finished stay until the next storm. */
  readonly hosts: readonly HostProgress[];
  /**
   * Problems of all hosts: absent, paused and full hosts, and failed downloads. One finding for each kind, never `ok`.
   * Show them in one list with those of `summaryPaths.health`. If both have a check, this one is newer.
   */
  readonly attention?: readonly Finding[];
  /** Only a seeder knows it. */
  readonly shelved?: ShelvedSummary | undefined;
  /** Set if the figures are those of one host only: a sentence with that fact, and where to see the cluster. */
  readonly onlyThisHost?: string;
}

/** The last minutes, with one sample for each `everyMs`. The last sample ends at `Overview.atMs`. */
export interface OriginTraffic {
  readonly everyMs: number;
  /** Bytes that left the store. */
  readonly sentBytes: readonly number[];
  /** Bytes of images that hosts delivered. Without Quarry all of them would have left the store. */
  readonly deliveredBytes: readonly number[];
  /** The operator's limit. Null: none. */
  readonly limitBytesPerSecond: number | null;
  /** Speed of the link of the store. Null: unknown. */
  readonly linkBytesPerSecond: number | null;
}

/**
 * Hosts delivered the sum of `bytesBySource` and `runningBytes`. Sharing saved that sum minus `plainSentBytes`, and
 * compression saved `plainSentBytes` minus `sentBytes`. Prefetches deliver nothing, so a saving can be
 * below zero.
 */
export interface Savings {
  readonly bytesBySource: BytesBySource;
  /** Bytes of downloads that still run. They move to `bytesBySource` at the end. Default: 0. */
  readonly runningBytes?: number;
  /** Bytes that left the store, after compression. */
  readonly sentBytes: number;
  /** The same before compression. Default: `seeder` plus `origin`. */
  readonly plainSentBytes?: number;
  /** Bytes that left the store without Quarry, if a storm has measured them. Default: the bytes of all downloads. */
  readonly baselineBytes?: number;
}

/** All downloads of one host in a storm. */
export interface HostProgress {
  readonly host: string;
  readonly zone: string;
  readonly downloads: { readonly running: number; readonly done: number; readonly failed: number };
  /** Data that the downloads need, without zeros. The sum of `bytesBySource` has arrived. */
  readonly totalBytes: number;
  readonly bytesBySource: BytesBySource;
  /** From the start of its first download to the end of its last one, or until now. */
  readonly elapsedMs: number;
  /** Time that it still needs. Null: unknown. */
  readonly etaMs: number | null;
  /** What took most of its time, in the words of `quarry explain`. Empty: unknown. */
  readonly cause: string;
  /** The kind of `cause`, for programs. Undefined: unknown. */
  readonly bottleneck?: Bottleneck | undefined;
}

/** What the unshelve of all shelved instances would read from the store now, and why. */
export interface ShelvedSummary {
  /** Number of shelved snapshots, and of those whose chunks are all on connected compute hosts. */
  readonly snapshots: number;
  readonly readySnapshots: number;
  /** Bytes that would leave the store. Chunks that snapshots share count once. */
  readonly storeBytes: number;
  /** Why these numbers may be wrong. */
  readonly caveat?: string | undefined;
  /** Number of snapshots that are at most `pins.recentMs` old, and of the ready ones among them. */
  readonly recentSnapshots: number;
  readonly readyRecentSnapshots: number;
  /** By how much the caches of all hosts together must grow for one copy of each recent snapshot. */
  readonly missingCacheBytes: number;
  /** Why the other snapshots are not ready. Warnings come first, then the reason with the most snapshots. */
  readonly reasons: readonly UnreadySummary[];
  /** This seeder's reads of snapshots for which no download has waited: their sum since its start, and their rate. */
  readonly backgroundReads: { readonly bytes: number; readonly bytesPerSecond: number };
}

/** The shelved snapshots that are not ready for one reason. */
export interface UnreadySummary {
  /** A stable word, such as `no-capacity`. */
  readonly reason: string;
  readonly snapshots: number;
  /** The sum of what each of these snapshots would read from the store. */
  readonly storeBytes: number;
  /** Whether these snapshots should be ready, and need an operator for that. */
  readonly isWarning: boolean;
  /** The reason and its remedy, in whole sentences. */
  readonly message: string;
  readonly fix: string;
}

export interface ShelvedSample extends Pick<ShelvedSummary, 'recentSnapshots' | 'readyRecentSnapshots' | 'storeBytes'> {
  readonly atMs: number;
}

/** The samples of the last week, the oldest first. There are none for the times when the seeder was down. */
export interface ShelvedHistory {
  readonly everyMs: number;
  readonly samples: readonly ShelvedSample[];
}
