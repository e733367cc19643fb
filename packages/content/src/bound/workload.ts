/**
 * Describes hosts, their links, and the images they need. Times are in milliseconds from the start, and rates are in
 * bytes per second (Infinity means unlimited). Hosts, zones, packs and images are referenced by index.
 */
export interface Workload {
  readonly hosts: readonly WorkloadHost[];
  /** Each zone's downlink, which carries the traffic from other zones. */
  readonly zones: readonly { readonly downBytesPerSecond: number }[];
  readonly origin: WorkloadOrigin;
  readonly packs: readonly WorkloadPack[];
  /** Images that share data refer to the same chunks of the same packs. Runs of zeros are omitted. */
  readonly images: readonly { readonly runs: readonly WorkloadRun[] }[];
  readonly unshelves: readonly ImageOnHost[];
  /** After a shelve at `atMs`, the host has the entire image. */
  readonly shelves: readonly ImageOnHost[];
  /** Data that hosts have already cached at the start. */
  readonly holdings: readonly { readonly host: number; readonly run: WorkloadRun }[];
  readonly faults: readonly WorkloadFault[];
}

export interface WorkloadHost {
  readonly zone: number;
  readonly upBytesPerSecond: number;
  readonly downBytesPerSecond: number;
}

/**
 * The Glance store's link, which carries both data from seeders and direct reads from Glance. It belongs to no zone.
 */
export interface WorkloadOrigin {
  readonly bytesPerSecond: number;
  /** Number of seeders. */
  readonly seeders: number;
  /** Whether nodes can read images from Glance. */
  readonly isReadable: boolean;
  /** The cluster-wide limit on the read rate from the origin. */
  readonly budgetBytesPerSecond: number;
}

/** A pack in which every chunk is 64 KiB. */
export interface WorkloadPack {
  readonly chunks: number;
  /** Compressed size as a fraction of the uncompressed size. Default: 1. */
  readonly compressedShare?: number;
}

export interface WorkloadRun {
  readonly pack: number;
  readonly firstChunk: number;
  readonly chunkCount: number;
}

export interface ImageOnHost {
  readonly host: number;
  readonly image: number;
  readonly atMs: number;
}

/** An injected fault, with its time and the affected hosts. */
export type WorkloadFault = { readonly atMs: number } & (
  | { readonly kind: 'kill'; readonly host: number }
  | { readonly kind: 'restart'; readonly host: number }
  | { readonly kind: 'malicious'; readonly host: number }
  | { readonly kind: 'stall' | 'slowLink' | 'slowCpu'; readonly host: number }
  | { readonly kind: 'partition'; readonly hosts: readonly number[] }
  | { readonly kind: 'seedersLeave' | 'originFails' }
);
