/** What control calls of the core send and return. */
import type { Limits, RunningSummary, ShelvedSummary } from '@quarry/summaries';
import type { ByteRange, BytesBySource, ImageHash, ImageRef, SkippedItem } from '@quarry/content';
import type { TotalsOfToday } from '@quarry/download/records';
import type { LazyFileSummary } from '@quarry/files';
import type { LazyReaders } from '@quarry/files/protocol';
import type { Member, QuotaStatus, PassthroughReason, Role } from '@quarry/tracker';
import type { LeaveStatus, SwarmRates } from './swarm-stats.ts';
import type { VersionGroup } from './host-versions.ts';
import type { Warning } from './warnings.ts';

export interface PurgeRequest {
  /** An image id, `project:<id>`, or `all`. */
  readonly what: string;
  readonly isClusterWide: boolean;
}

export interface PurgeReport {
  readonly images: readonly string[];
  readonly packs: number;
  /** Uncompressed size of the chunks. */
  readonly bytes: number;
  /** Number of images that all nodes were asked to delete. Images without a hash can only be purged host by host. */
  readonly told: number;
}

/** Images that a command would change, with the bytes of theirs that it concerns. */
export interface AffectedImages {
  readonly images: readonly { readonly image: string; readonly name: string; readonly bytes: number }[];
  /** Images can share chunks, so this can be less than their sum. */
  readonly bytes: number;
}

/** Names of images by image id, and of hosts by peer id. Unnamed images and hosts are left out. */
export interface NamesSummary {
  readonly images: Readonly<Record<string, string>>;
  readonly hosts: Readonly<Record<string, string>>;
}

export interface Progressing {
  readonly onProgress?: ((progress: Progress) => void) | undefined;
}

/** Progress of a call, for a progress bar or a line of JSON. */
export interface Progress {
  /** `finding`, `fetching`, `writing`, `ingesting`, `verifying`. */
  readonly step: string;
  readonly image?: string;
  readonly doneBytes: number;
  /** Undefined if the total is unknown. */
  readonly totalBytes: number | undefined;
  readonly bytesBySource?: BytesBySource;
}

export interface ImageSize {
  readonly imageBytes: number;
  /** Size of the image on a disk, without runs of zeros. */
  readonly dataBytes: number;
}

/** An image whose ranges can be read now. */
export interface ReadyImage {
  readonly image: string;
  readonly imageBytes: number;
  /** In ascending order, and not empty. All other bytes are zeros. */
  readonly dataRanges: readonly ByteRange[];
  /** The hash that the seeder or the origin states. */
  readonly hash?: ImageHash | undefined;
  /** Whether the daemon verifies each chunk with a signed manifest. If not, the caller must compare the hash. */
  readonly isSigned: boolean;
}

/** Callbacks of a caller that writes the image itself. */
export interface ImageReceiver {
  /** Called as soon as the size is known, and again if another version of the image takes the place of that one. */
  readonly onFound?: ((size: ImageSize) => void | Promise<void>) | undefined;
  /** Called once, after `onFound` has resolved. */
  readonly onReady?: ((image: ReadyImage) => void) | undefined;
}

/** Limits that are missing do not change. */
export type LimitsChange = { readonly [Name in keyof Limits]?: Limits[Name] | undefined };

export interface ServedImage {
  /** Plain, without the zeros of a signed image. */
  readonly bytesBySource: BytesBySource;
  /** Bytes that crossed a link, after compression. */
  readonly wireBytesBySource: BytesBySource;
  readonly image: string;
  readonly name: string;
  /** How many other seeders publish a different image of this name. The latest was fetched. */
  readonly rivals?: number | undefined;
  readonly imageBytes: number;
  /** As in `ReadyImage`. */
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
  /** Bytes that the cache did not have before. */
  readonly newBytes: number;
  readonly durationMs: number;
}

export interface DaemonStatus {
  readonly version: string;
  /** The versions in the cluster, the latest first. */
  readonly versions: readonly VersionGroup[];
  /** Name of the host. */
  readonly host: string;
  readonly nodeId: string;
  readonly role: Role;
  readonly zone: string;
  readonly uptimeMs: number;
  /** What the daemon does now. */
  readonly activity: ActivitySummary;
  /** The incomplete ones. */
  readonly lazyFiles: readonly LazyFileSummary[];
  readonly lazyReaders: LazyReaders;
  /** The names of the hosts whose lazy files need this seeder. */
  readonly lazyHosts: readonly string[];
  /** Downloads that ended today. */
  readonly today: TotalsOfToday;
  /** What is wrong with this daemon or its host. */
  readonly warnings: readonly Warning[];
  /** Empty on a node. An older daemon does not send it. */
  readonly outages?: readonly HostOutage[];
  readonly addresses: readonly string[];
  readonly digest: string;
  readonly origin: string;
  /** Items that the last listings of image directories and of the origin skipped. */
  readonly skipped: readonly SkippedItem[];
  readonly cache: {
    readonly directory: string;
    readonly packs: number;
    /** Plain bytes of chunks. */
    readonly presentBytes: number;
    /** Size on disk. `maxBytes` limits it. */
    readonly cachedBytes: number;
    readonly maxBytes: number;
    readonly pinnedPacks: number;
  };
  readonly memory: { readonly rssBytes: number };
  /** Number of hosts in the cluster, including this one. */
  readonly members: number;
  /** Number of other hosts that this one can download from: all members, or none while it has no tracker. */
  readonly peers: number;
  readonly swarm: {
    /** The other hosts. `host` is the name that commands accept. */
    readonly members: readonly Member[];
    /** Image data on the link, for each of the `peers`. */
    readonly peers: readonly { readonly peer: string; readonly sentBytes: number; readonly receivedBytes: number }[];
    readonly banned: readonly { readonly peer: string; readonly reason: string }[];
  };
  /** The host whose tracker this one uses, which may be this one. Null: it is looking for one. */
  readonly tracker: TrackerSummary | null;
  /** Bytes of image data on the link, from and to nodes of other zones, since the daemon started. */
  readonly crossZone: { readonly receivedBytes: number; readonly sentBytes: number };
  /** Peers that this host has banned, or that its tracker has set aside. `host` is their name, or null if it is unknown. */
  readonly offenders: readonly {
    readonly peer: string;
    readonly host: string | null;
    readonly isBanned: boolean;
    readonly problem: string;
  }[];
  /** Traffic by kind of connection. */
  readonly network: NetworkSummary;
  /** This node's part in the origin budget. Undefined: no limit. In JSON, a missing limit is null. */
  readonly originBudget: OriginBudgetSummary | undefined;
  readonly limits: Limits;
  /** Changes by operators that are not in the configuration. */
  readonly control: ControlSummary;
  /** Undefined on a node, and while a seeder counts for the first time. */
  readonly readiness?: ShelvedSummary | undefined;
  /** Why this seeder has not stopped yet. Undefined: it was not told to stop. */
  readonly leaving: LeaveStatus | undefined;
}

export interface TrackerSummary {
  readonly peer: string;
  /** Name of the host. Empty: unknown. */
  readonly host: string;
  /** Whether a node stands in, because this host cannot reach any seeder. */
  readonly isFallback: boolean;
}

/** An image that this host reads from the origin to serve it to other hosts. */
export interface OriginReadProgress {
  readonly image: string;
  readonly doneBytes: number;
  readonly totalBytes: number;
}

export interface ActivitySummary {
  /**
   * Downloads of images to this host. `name` is the name of the image in Glance, or its reference if that is unknown.
   */
  readonly downloads: readonly (RunningSummary & { readonly name: string })[];
  readonly reads: readonly (OriginReadProgress & { readonly name: string })[];
  readonly sentBytesPerSecond: number;
  /** From other hosts. */
  readonly receivedBytesPerSecond: number;
  /** Read from the origin or, by a seeder, sent to nodes. */
  readonly originBytesPerSecond: number;
}

/** Image data on the link since the daemon started, without encryption. */
export interface NetworkSummary {
  /** The data port that this node announces: `host:port`, or `:port` for any address of this node. */
  readonly bulkAddresses: readonly string[];
  /** Number of open connections, in both directions. */
  readonly bulkConnections: number;
  /** Streams that used libp2p because the data port of their source could not be reached. */
  readonly bulkFallbacks: number;
  /** Incoming connections that failed to authenticate. */
  readonly bulkRefused: number;
  readonly bulk: { readonly sentBytes: number; readonly receivedBytes: number };
  readonly libp2p: { readonly sentBytes: number; readonly receivedBytes: number };
}

export interface OriginBudgetSummary {
  /** Peer id of the tracker that grants the budget. Undefined: this node uses its own share. */
  readonly grantor: string | undefined;
  readonly budget: { readonly bytesPerSecond: number | null; readonly reads: number | null };
  /** The rate at which this node has recently taken bytes, and its running reads. */
  readonly current: { readonly bytesPerSecond: number; readonly reads: number };
  /** Bytes that this node used since it started: read from the origin, or sent by a seeder. */
  readonly takenBytes: number;
}

/** Changes by operators that are not in the configuration. */
export interface ControlSummary {
  /** Whether reads from the origin are paused, and a seeder sends only urgent chunks. Survives restarts. */
  readonly isPaused: boolean;
  /** Whether the node refuses new images. Survives restarts. */
  readonly isDraining: boolean;
  /**
   * The origin budget that an operator set for the whole cluster. Null: each node uses its configured one. Within it,
   * null means no limit.
   */
  readonly clusterBudget: { readonly bytesPerSecond: number | null; readonly reads: number | null } | null;
}

/** Progress of a host that is being drained. Snapshots are named by their ids. */
export interface DrainSummary {
  /** Whether a copy still moves, or a lazy file is incomplete. */
  readonly isWaiting: boolean;
  /** The snapshots for which a seeder or another host still needs this host. */
  readonly movingReplicas: readonly string[];
  /** Whether the seeder has just started, and moves no copies while absent hosts may still return. */
  readonly isAwaitingHosts: boolean;
  /** The shelved snapshots that cannot move now. */
  readonly stayingReplicas: readonly string[];
  /** Whether these stay because no seeder answers. Otherwise no other host can take them. */
  readonly isSeederMissing: boolean;
  /** The staying copies, and the other images of which only this host has some chunks. Empty while `isWaiting`. */
  readonly onlyInGlance: readonly { readonly image: string; readonly name: string }[];
  /** On a seeder: the names of the hosts whose lazy files need it. */
  readonly lazyHosts: readonly string[];
  /** The incomplete ones. */
  readonly lazyFiles: readonly LazyFileSummary[];
  readonly lazyReaders: LazyReaders;
}

/** Answers of the members to a cluster setting. Hosts that are away receive it from the tracker when they return. */
export interface ClusterReport {
  readonly taken: readonly string[];
  readonly notTaken: readonly string[];
}

export interface BannedPeer {
  readonly peer: string;
  readonly reason: string;
  /** The name of the host when it was banned. Undefined: unknown. */
  readonly host?: string | undefined;
  /** Unix milliseconds. */
  readonly sinceMs: number;
}

export function originBudgetOf(quota: QuotaStatus | undefined): OriginBudgetSummary | undefined {
  if (!quota) return undefined;
  const { grantor, limit, current, takenBytes } = quota;
  const budget = { bytesPerSecond: finiteOrNull(limit.bytesPerSecond), reads: finiteOrNull(limit.reads) };
  return { grantor, budget, current, takenBytes };
}

/** Null means no limit: JSON has no Infinity. */
export function limitsOf(rates: SwarmRates): Limits {
  return {
    uploadBytesPerSecond: finiteOrNull(rates.uploadBytesPerSecond),
    downloadBytesPerSecond: finiteOrNull(rates.downloadBytesPerSecond),
    originBytesPerSecond: finiteOrNull(rates.originBytesPerSecond),
    originReads: finiteOrNull(rates.originReads),
  };
}

/** JSON has no Infinity, so null stands for "no limit" and "never". */
export function finiteOrNull(value: number): number | null {
  return value < Infinity ? value : null;
}

/** Another host that is absent, that waits for approval, or that only passes Nova's requests on to Glance. */
export interface HostOutage {
  readonly peer: string;
  /** The name in its certificate, which is the same on all seeders. */
  readonly host: string;
  readonly kind: `absent-${Role}` | 'waiting' | PassthroughReason;
  /** Whether another host has the same name, so that a command needs the peer id. */
  readonly isNameShared: boolean;
}

/** Selects entries of the audit log. */
export interface AuditQuery {
  /** Unix milliseconds. */
  readonly sinceMs: number;
  /** Maximum number of entries. The latest ones count. */
  readonly limit: number;
  /** Whether to list only the keys that hosts got, or none of them. Default: all entries. */
  readonly keys?: 'only' | 'none' | undefined;
  /** Only the events of this image: its name, its id, or the first characters of its id. */
  readonly image?: string | undefined;
  /** Only the events of this host: its name or its peer id. */
  readonly host?: string | undefined;
}
