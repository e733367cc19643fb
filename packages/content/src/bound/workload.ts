/**
 * Hosts, their links, and the images that they need. Times are in milliseconds from the start, rates in bytes per
 * second (Infinity: no limit). Hosts, zones, packs and images are indexes.
 */
export interface Workload {
  readonly hosts: readonly WorkloadHost[];
  /** Traffic from other zones uses this link. */
  readonly zones: readonly { readonly downBytesPerSecond: number }[];
  readonly origin: WorkloadOrigin;
  readonly packs: readonly WorkloadPack[];
  /** Images that share data use the same chunks of the same packs. Zeros are omitted. */
  readonly images: readonly { readonly runs: readonly WorkloadRun[] }[];
  readonly unshelves: readonly ImageOnHost[];
  /** From this time on the host has the whole image. */
  readonly shelves: readonly ImageOnHost[];
  /** Data on the hosts before the start. */
  readonly holdings: readonly { readonly host: number; readonly run: WorkloadRun }[];
  readonly faults: readonly WorkloadFault[];
}

export interface WorkloadHost {
  readonly zone: number;
  readonly upBytesPerSecond: number;
  readonly downBytesPerSecond: number;
}

/** The link of the image store, for data from seeders and for reads from Glance. It is outside of all zones. */
export interface WorkloadOrigin {
  readonly bytesPerSecond: number;
  /** Number of seeders. */
  readonly seeders: number;
  /** Whether nodes can read images from Glance. */
  readonly isReadable: boolean;
  /** The origin budget of the cluster. */
  readonly budgetBytesPerSecond: number;
}

/** All chunks have 64 KiB. */
export interface WorkloadPack {
  readonly chunks: number;
  /** Part of its size that is left after compression. Default: 1. */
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

/** The time of a fault, and the hosts that it hits. */
export type WorkloadFault = { readonly atMs: number } & (
  | { readonly kind: 'kill'; readonly host: number }
  | { readonly kind: 'restart'; readonly host: number }
  | { readonly kind: 'lie'; readonly host: number }
  | { readonly kind: 'stall' | 'slowLink' | 'slowCpu'; readonly host: number }
  | { readonly kind: 'partition'; readonly hosts: readonly number[] }
  | { readonly kind: 'seedersLeave' | 'originFails' }
);
