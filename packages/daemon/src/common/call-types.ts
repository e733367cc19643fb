/** Request and response types of the core control calls. */
import type { Limits, RunningSummary, ShelvedSummary } from '@quarry/summaries';
import type { OrderReport } from '@quarry/summaries/orders';
import type { ByteRange, BytesBySource, ImageHash, ImageRef, SkippedItem } from '@quarry/content';
import type { TotalsOfToday } from '@quarry/download/history';
import type { LazyFileSummary } from '@quarry/files';
import type { LazyReaders } from '@quarry/files/protocol';
import type { Member, QuotaStatus, PassthroughReason, Role } from '@quarry/tracker';
import type { LeaveStatus, SwarmRates } from './swarm-stats.ts';
import type { VersionGroup } from './host-versions.ts';
import type { Warning } from './warnings.ts';

export interface PurgeRequest {
  /** An image ID, `project:<id>`, or `all`. */
  readonly what: string;
  readonly isClusterWide: boolean;
}

/** What a purge has deleted from one host. */
export interface PurgedImages {
  readonly images: readonly string[];
  readonly packs: number;
  /** Uncompressed size of the chunks. */
  readonly bytes: number;
  /** The data that remains because a download, a lazy file or another image is using it. */
  readonly leftBytes: number;
  /** Snapshots that borrow packs from a purged image. Those packs stay cached until the snapshots are deleted. */
  readonly borrowers: readonly string[];
}

/** A file of a purged image that Nova keeps in `_base`. */
export interface RemainingBaseFile {
  readonly peer: string;
  readonly host: string;
  readonly image: string;
  readonly path: string;
}

/** `borrowers`, `baseFiles` and `hosts` cover all hosts, and the other fields only the one that ran the command. */
export interface PurgeReport extends PurgedImages, OrderReport {
  /** The number of this host's images that all other hosts were asked to delete. */
  readonly clusterWideCount: number;
  /** Undefined if the daemon is of an older version. */
  readonly baseFiles?: readonly RemainingBaseFile[];
}

/** The images that a command would affect, with the number of affected bytes in each. */
export interface AffectedImages {
  readonly images: readonly { readonly image: string; readonly name: string; readonly bytes: number }[];
  /** The total, which can be less than the sum over the images because images can share chunks. */
  readonly bytes: number;
}

/** Image names by image ID and host names by peer ID. Images and hosts without a name are omitted. */
export interface NamesSummary {
  readonly images: Readonly<Record<string, string>>;
  readonly hosts: Readonly<Record<string, string>>;
}

export interface Progressing {
  readonly onProgress?: ((progress: Progress) => void) | undefined;
}

/** The progress of a call, shown as a progress bar or printed as a line of JSON. */
export interface Progress {
  /** One of `finding`, `fetching`, `writing`, `ingesting` or `verifying`. */
  readonly step: string;
  readonly image?: string;
  readonly doneBytes: number;
  /** Undefined if the total is unknown. */
  readonly totalBytes: number | undefined;
  readonly bytesBySource?: BytesBySource;
}

export interface ImageSize {
  readonly imageBytes: number;
  /** The image's size on disk, excluding runs of zeros. */
  readonly dataBytes: number;
}

/** An image whose byte ranges can now be read. */
export interface ReadyImage {
  readonly image: string;
  readonly imageBytes: number;
  /** Non-empty ranges in ascending order. All bytes outside these ranges are zero. */
  readonly dataRanges: readonly ByteRange[];
  /** The hash reported by the seeder or the origin. */
  readonly hash?: ImageHash | undefined;
  /** Whether the daemon verifies each chunk against a signed manifest. If not, the caller must verify the hash. */
  readonly isSigned: boolean;
  /** The `dev` of the cache's file system. Present only if the image can be cloned with `nextFetchBatch`. */
  readonly cacheDevice?: number | undefined;
}

/**
 * - `ranges`: verified data. The daemon has sent `fileCount` descriptors, and each `file` is an index into them.
 * - `complete`: the earlier batches contain all of the data, and were intact when the caller asked for the next one.
 * - `incomplete`: the cache has lost data, so the caller must discard the earlier batches and use `readFetch`.
 */
export type FetchBatch =
  | { readonly kind: 'ranges'; readonly fileCount: number; readonly ranges: readonly BatchRange[] }
  | { readonly kind: 'complete' | 'incomplete' };

export interface BatchRange {
  readonly file: number;
  readonly position: number;
  readonly length: number;
  /** Offset in the image. */
  readonly to: number;
}

/** Callbacks for a caller that writes the image itself. */
export interface ImageReceiver {
  /** Called as soon as the size is known, and again if the download switches to a different version of the image. */
  readonly onFound?: ((size: ImageSize) => void | Promise<void>) | undefined;
  /** Called once, after `onFound` has resolved. */
  readonly onReady?: ((image: ReadyImage) => void) | undefined;
}

/** Limits that are omitted remain unchanged. */
export type LimitsChange = { readonly [Name in keyof Limits]?: Limits[Name] | undefined };

export interface ServedImage {
  /** Uncompressed bytes, excluding the zero ranges of a signed image. */
  readonly bytesBySource: BytesBySource;
  /** Bytes transferred over the network, after compression. */
  readonly wireBytesBySource: BytesBySource;
  readonly image: string;
  readonly name: string;
  /**
   * The number of other seeders that publish a different image under this name. If there are any, the newest image was
   * fetched.
   */
  readonly nameConflicts?: number | undefined;
  readonly imageBytes: number;
  /** See `ReadyImage.isSigned`. */
  readonly isSigned: boolean;
  readonly fetchMs: number;
}

export interface SeedReport {
  readonly images: readonly SeededImage[];
  readonly failures: readonly { readonly image: string; readonly code: string; readonly message: string }[];
}

interface SeededImage {
  readonly image: ImageRef;
  readonly name: string;
  readonly imageBytes: number;
  /** Bytes that were not already in the cache. */
  readonly newBytes: number;
  readonly durationMs: number;
}

export interface DaemonStatus {
  readonly version: string;
  /** The Quarry versions running in the cluster, newest first. */
  readonly versions: readonly VersionGroup[];
  /** The host name. */
  readonly host: string;
  readonly nodeId: string;
  readonly role: Role;
  readonly zone: string;
  readonly uptimeMs: number;
  /** The daemon's current transfers. */
  readonly activity: ActivitySummary;
  /** The lazy files that are still incomplete. */
  readonly lazyFiles: readonly LazyFileSummary[];
  readonly lazyReaders: LazyReaders;
  /** The names of the hosts whose lazy files depend on this seeder. */
  readonly lazyHosts: readonly string[];
  /** Totals for the downloads that finished today. */
  readonly today: TotalsOfToday;
  /** Current problems with this daemon or its host. */
  readonly warnings: readonly Warning[];
  /** Empty on a node. */
  readonly outages: readonly HostOutage[];
  readonly addresses: readonly string[];
  readonly digest: string;
  readonly origin: string;
  /** Items that were skipped in the most recent listings of the image directories and the origin. */
  readonly skipped: readonly SkippedItem[];
  readonly cache: {
    readonly directory: string;
    readonly packs: number;
    /** Uncompressed size of the cached chunks. */
    readonly presentBytes: number;
    /** Size on disk, which is limited by `maxBytes`. */
    readonly cachedBytes: number;
    readonly maxBytes: number;
    readonly pinnedPacks: number;
  };
  readonly memory: { readonly rssBytes: number };
  /** The number of hosts in the cluster, including this one. */
  readonly members: number;
  /** The number of peers that this host can download from: all other members, or 0 while it has no tracker. */
  readonly peers: number;
  readonly swarm: {
    /** The other hosts. `host` is the name to use in commands. */
    readonly members: readonly Member[];
    /** Image data exchanged with each of the `peers`, in bytes on the wire. */
    readonly peers: readonly { readonly peer: string; readonly sentBytes: number; readonly receivedBytes: number }[];
    readonly banned: readonly { readonly peer: string; readonly reason: string }[];
  };
  /** The host that runs the tracker in use, which may be this host. Null while searching for a tracker. */
  readonly tracker: TrackerSummary | null;
  /** Image data exchanged with nodes in other zones since startup, in bytes on the wire. */
  readonly crossZone: { readonly receivedBytes: number; readonly sentBytes: number };
  /**
   * Peers that this host has banned or that its tracker has suspended. `host` is the peer's name, or null if unknown.
   */
  readonly offenders: readonly {
    readonly peer: string;
    readonly host: string | null;
    readonly isBanned: boolean;
    readonly problem: string;
  }[];
  /** Traffic by connection type. */
  readonly network: NetworkSummary;
  /** This node's use of the origin read limit. Undefined if neither the rate nor the number of reads is limited. */
  readonly originBudget: OriginBudgetSummary | undefined;
  readonly limits: Limits;
  /** Runtime changes made by operators, which are not in the configuration file. */
  readonly control: ControlSummary;
  /** Undefined on a node, and on a seeder until it has evaluated the shelved snapshots for the first time. */
  readonly readiness?: ShelvedSummary | undefined;
  /** Why this seeder has not stopped yet. Undefined unless it has been told to stop. */
  readonly leaving: LeaveStatus | undefined;
}

export interface TrackerSummary {
  readonly peer: string;
  /** The host name, or an empty string if unknown. */
  readonly host: string;
  /** Whether a node is acting as the tracker because this host cannot reach any seeder. */
  readonly isFallback: boolean;
}

/** An image that this host is reading from the origin in order to serve it to other hosts. */
export interface OriginReadProgress {
  readonly image: string;
  readonly doneBytes: number;
  readonly totalBytes: number;
}

export interface ActivitySummary {
  /**
   * Image downloads in progress on this host. `name` is the image's name in Glance, or its reference if the name is
   * unknown.
   */
  readonly downloads: readonly (RunningSummary & { readonly name: string })[];
  readonly reads: readonly (OriginReadProgress & { readonly name: string })[];
  readonly sentBytesPerSecond: number;
  /** Data received from other hosts. */
  readonly receivedBytesPerSecond: number;
  /** The rate at which this host reads from the origin or, if it is a seeder, sends to nodes. */
  readonly originBytesPerSecond: number;
}

/** Image data sent and received on the wire since startup, excluding encryption overhead. */
export interface NetworkSummary {
  /** The data port addresses that this node announces: `host:port`, or `:port` for any of the node's addresses. */
  readonly bulkAddresses: readonly string[];
  /** The number of open connections, both incoming and outgoing. */
  readonly bulkConnections: number;
  /** Streams that fell back to libp2p because the source's data port was unreachable. */
  readonly bulkFallbacks: number;
  /** Incoming connections that failed to authenticate. */
  readonly bulkRefused: number;
  readonly bulk: { readonly sentBytes: number; readonly receivedBytes: number };
  readonly libp2p: { readonly sentBytes: number; readonly receivedBytes: number };
}

export interface OriginBudgetSummary {
  /** The peer ID of the tracker that allocates the budget. Undefined if the node has fallen back to its fixed share. */
  readonly grantor: string | undefined;
  readonly budget: { readonly bytesPerSecond: number | null; readonly reads: number | null };
  /** The rate at which this node has recently consumed the budget, and its number of active reads. */
  readonly current: { readonly bytesPerSecond: number; readonly reads: number };
  /** Budget consumed by this node since startup: bytes read from the origin or, on a seeder, bytes sent. */
  readonly takenBytes: number;
}

/** Runtime changes made by operators, which are not in the configuration file. */
export interface ControlSummary {
  /** Whether origin reads are paused. Persists across restarts. */
  readonly isPaused: boolean;
  /** Whether the node refuses new images. Persists across restarts. */
  readonly isDraining: boolean;
  /**
   * The cluster-wide origin budget set by an operator, or null if each node uses its configured budget. A null field
   * within the budget means no limit.
   */
  readonly clusterBudget: { readonly bytesPerSecond: number | null; readonly reads: number | null } | null;
}

/** The progress of draining a host. Snapshots are identified by ID. */
export interface DrainSummary {
  /** Whether a replica is still being moved or a lazy file is still incomplete. */
  readonly isWaiting: boolean;
  /** The snapshots for which a seeder or another host still depends on this host. */
  readonly movingReplicas: readonly string[];
  /** Whether the seeder has just started and is waiting for offline hosts to return before it moves any replicas. */
  readonly isAwaitingHosts: boolean;
  /** The shelved snapshots whose replicas cannot currently be moved. */
  readonly stayingReplicas: readonly string[];
  /** True if `stayingReplicas` cannot move because no seeder responds, false if no other host can accept them. */
  readonly isSeederMissing: boolean;
  /**
   * The images in `stayingReplicas`, plus other images with chunks that only this host holds. Empty while `isWaiting`.
   */
  readonly onlyInGlance: readonly { readonly image: string; readonly name: string }[];
  /** On a seeder, the names of the hosts whose lazy files depend on it. */
  readonly lazyHosts: readonly string[];
  /** The lazy files that are still incomplete. */
  readonly lazyFiles: readonly LazyFileSummary[];
  readonly lazyReaders: LazyReaders;
}

/** The peer IDs of the other connected members, by whether they have confirmed a cluster setting. */
export interface ClusterReport {
  readonly confirmed: readonly string[];
  readonly unconfirmed: readonly string[];
}

/** The result of a change. Both fields are set only if the change was cluster-wide. */
export interface SettingReport extends OrderReport {
  readonly cluster?: ClusterReport;
}

export interface BannedPeer {
  readonly peer: string;
  readonly reason: string;
  /** The host's name at the time of the ban, if known. */
  readonly host?: string | undefined;
  /** When the ban started, in Unix milliseconds. */
  readonly sinceMs: number;
}

export function originBudgetOf(quota: QuotaStatus | undefined): OriginBudgetSummary | undefined {
  if (!quota) return undefined;
  const { grantor, limit, current, takenBytes } = quota;
  const budget = { bytesPerSecond: finiteOrNull(limit.bytesPerSecond), reads: finiteOrNull(limit.reads) };
  return { grantor, budget, current, takenBytes };
}

/** Converts rate limits for JSON, which cannot represent Infinity. Null means no limit. */
export function limitsOf(rates: SwarmRates): Limits {
  return {
    uploadBytesPerSecond: finiteOrNull(rates.uploadBytesPerSecond),
    downloadBytesPerSecond: finiteOrNull(rates.downloadBytesPerSecond),
    originBytesPerSecond: finiteOrNull(rates.originBytesPerSecond),
    originReads: finiteOrNull(rates.originReads),
  };
}

/** JSON cannot represent Infinity, so null stands for "no limit" or "never". */
export function finiteOrNull(value: number): number | null {
  return value < Infinity ? value : null;
}

/** Another host that is offline, awaiting approval, or in passthrough mode. */
export interface HostOutage {
  readonly peer: string;
  /** The name in the host's certificate, which is the same on all seeders. */
  readonly host: string;
  readonly kind: `absent-${Role}` | 'waiting' | PassthroughReason;
  /** Whether another host has the same name, in which case commands need the peer ID. */
  readonly isNameShared: boolean;
}

/** A filter for audit log entries. */
export interface AuditQuery {
  /** The earliest time to include, in Unix milliseconds. */
  readonly sinceMs: number;
  /** The maximum number of entries. The most recent entries are returned. */
  readonly limit: number;
  /**
   * Whether to list only the entries for keys issued to hosts, or to exclude them. By default, all entries are listed.
   */
  readonly keys?: 'only' | 'none' | undefined;
  /** Restricts the result to one image, specified by name, ID or ID prefix. */
  readonly image?: string | undefined;
  /** Restricts the result to one host, specified by name or peer ID. */
  readonly host?: string | undefined;
}
