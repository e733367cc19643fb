/**
 * A fully expanded scenario. All random choices have been made, so the simulator and the load test run exactly the same
 * workload. Times are in milliseconds since the start, and rates are in bytes per second (Infinity means unlimited).
 * Hosts and zones are referred to by index.
 */
export interface Storm {
  readonly name: string;
  /** A one-sentence description. */
  readonly about: string;
  readonly seed: number;
  /** The image contents, for tools that create real image files. Defaults to random data. */
  readonly content?: 'random' | 'ext4';
  readonly hosts: readonly StormHost[];
  /** If undefined, hosts have unlimited CPU time, and an unshelve ends as soon as its download does. */
  readonly hostCosts?: StormHostCosts;
  readonly zones: readonly StormZone[];
  readonly origin: StormOrigin;
  readonly control: StormControl;
  readonly packs: readonly StormPack[];
  readonly images: readonly StormImage[];
  readonly unshelves: readonly StormUnshelve[];
  readonly shelves: readonly StormShelve[];
  /** The chunks that hosts have cached before the start. */
  readonly holdings: readonly StormHolding[];
  readonly faults: readonly StormFault[];
  /** The sizes in this storm divided by those of the cloud that it models. Defaults to 1. */
  readonly sizeScale?: number;
  /** The rates in this storm divided by those of the cloud that it models. Defaults to 1. */
  readonly rateScale?: number;
  /** A run that has not finished after this time is considered hung. */
  readonly limitMs: number;
}

export interface StormHost {
  readonly name: string;
  readonly zone: number;
  readonly upBytesPerSecond: number;
  readonly downBytesPerSecond: number;
  readonly diskWriteBytesPerSecond: number;
}

/** What an unshelve costs on a compute host, in addition to the time on its link and disk. */
export interface StormHostCosts {
  /** How many bytes per second a host's CPUs can send and receive, in total. */
  readonly cpuBytesPerSecond: number;
  /** How fast a host's disk can be read for verification. If undefined, unshelves verify nothing. */
  readonly diskReadBytesPerSecond?: number | undefined;
  /** Whether disks are reflink clones of the cached data. Otherwise, they are copies. */
  readonly cloneDisks: boolean;
  /** Nova's own time per unshelve, which does not depend on the image size. */
  readonly novaMs: number;
}

export interface StormZone {
  readonly name: string;
  /** Bandwidth for traffic to and from other zones. */
  readonly upBytesPerSecond: number;
  readonly downBytesPerSecond: number;
}

/** The Glance store, which is outside all zones. Its link carries both data from the seeders and reads from Glance. */
export interface StormOrigin {
  readonly bytesPerSecond: number;
  /** Number of seeders. Each starts with all images cached, except those marked `isUnread`. */
  readonly seeders: number;
  /** Whether nodes can read images from Glance. */
  readonly isReadable: boolean;
  /** Glance's time to first byte for each read. */
  readonly readDelayMs: number;
  /** The cluster-wide limits on throughput and concurrent reads from the Glance store. */
  readonly budgetBytesPerSecond: number;
  readonly budgetReads: number;
  /** Number of requests that Glance serves concurrently. Unlimited by default. */
  readonly workers?: number;
}

export interface StormControl {
  /** Latency of a message between two hosts, including its processing time. */
  readonly hopMs: number;
  /** Time to verify 1 MiB. */
  readonly verifyMs: number;
  /** Maximum random delay added to a message. Messages between two hosts are still delivered in order. */
  readonly jitterMs: number;
}

/** A pack of 64 KiB chunks. The chunk count determines how the pack is divided into segments. */
export interface StormPack {
  readonly chunks: number;
  /** Compressed size as a fraction of the uncompressed size. Used only to compute the lower bound. Defaults to 1. */
  readonly compressedShare?: number;
}

/**
 * An image as a list of chunk runs. Images that share data refer to the same chunks in the same packs. Zero blocks are
 * omitted, because they are never transferred.
 */
export interface StormImage {
  readonly name: string;
  readonly runs: readonly StormRun[];
  /** True if no seeder has read the image yet, so it has no manifest at the start. */
  readonly isUnread?: boolean;
  /** The size of the image's file in Glance divided by the size of its chunks. Defaults to 1. */
  readonly fileSizeFactor?: number;
  /** The index of the base image, if this image is a snapshot. */
  readonly base?: number;
  /**
   * The hosts that hold a replica of an image that was shelved before the start, beginning with the host that shelved
   * it. A seeder has already signed the image, and `holdings` includes the replicas.
   */
  readonly replicaHosts?: readonly number[];
}

export interface StormRun {
  readonly pack: number;
  readonly firstChunk: number;
  readonly chunkCount: number;
}

export interface StormUnshelve {
  readonly host: number;
  readonly image: number;
  readonly atMs: number;
}

/** A shelve, after which the host has the entire image cached. */
export type StormShelve = StormUnshelve;

export interface StormHolding {
  readonly host: number;
  readonly run: StormRun;
}

/** An injected fault. `untilMs` is Infinity if the fault never ends. */
export type StormFault =
  | { readonly kind: 'kill'; readonly host: number; readonly atMs: number }
  /** Restarts a killed host. `tornChunks` is the number of most recently written chunks that the host has lost. */
  | { readonly kind: 'restart'; readonly host: number; readonly atMs: number; readonly tornChunks: number }
  /** The host freezes, but its connections stay open. */
  | { readonly kind: 'stall'; readonly host: number; readonly atMs: number; readonly untilMs: number }
  /** The host's links or CPU run at `factor` times their normal speed. */
  | {
      readonly kind: 'slowLink';
      readonly host: number;
      readonly atMs: number;
      readonly untilMs: number;
      readonly factor: number;
    }
  | {
      readonly kind: 'slowCpu';
      readonly host: number;
      readonly atMs: number;
      readonly untilMs: number;
      readonly factor: number;
    }
  /**
   * The host acts maliciously:
   * - `badChunks`: it sends corrupt data.
   * - `falseHaves`: it advertises all chunks, but responds "absent" to requests.
   * - `silent`: it advertises all chunks, but never responds.
   * - `slow`: it advertises all chunks, but sends them very slowly.
   */
  | {
      readonly kind: 'malicious';
      readonly host: number;
      readonly atMs: number;
      readonly behavior: 'badChunks' | 'falseHaves' | 'silent' | 'slow';
    }
  /** The listed hosts cannot reach the other hosts, the seeders or the Glance store. */
  | { readonly kind: 'partition'; readonly hosts: readonly number[]; readonly atMs: number; readonly untilMs: number }
  /**
   * Stops the first `count` seeders, or all of them. With `isOrderly`, each seeder shuts down gracefully, waiting until
   * it is safe to leave. With `isSilent`, the machines themselves fail, so their connections are not reset. Only the
   * simulator uses `count` and `isSilent`.
   */
  | {
      readonly kind: 'seedersLeave';
      readonly atMs: number;
      readonly isOrderly: boolean;
      readonly isSilent?: boolean;
      readonly count?: number;
    }
  /** Glance rejects reads, never responds to them, or truncates them halfway. */
  | {
      readonly kind: 'originFails';
      readonly atMs: number;
      readonly untilMs: number;
      readonly how: 'errors' | 'hangs' | 'truncates';
    };
