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

/** A finished download as its own host lists it. The additional fields are set for an unshelve, if known. */
export interface ListedDownload extends DownloadSummary {
  readonly instance?: string | undefined;
  /** The project that owns the snapshot. */
  readonly project?: string | undefined;
  /** Nova's request ID. */
  readonly requestId?: string | undefined;
}

export interface DownloadExplanation extends ListedDownload {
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
