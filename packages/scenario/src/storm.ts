/**
 * A storm with all its details. Nothing is random any more, so the simulator and the storm program run exactly the same
 * one. Times are in milliseconds from the start, rates in bytes per second (Infinity: no limit). Hosts and zones are
 * indexes.
 */
export interface Storm {
  readonly name: string;
  /** A description in one sentence. */
  readonly about: string;
  readonly seed: number;
  /** The data in the images, for programs that make real files. Default: random. */
  readonly content?: 'random' | 'ext4';
  readonly hosts: readonly StormHost[];
  readonly zones: readonly StormZone[];
  readonly origin: StormOrigin;
  readonly control: StormControl;
  readonly packs: readonly StormPack[];
  readonly images: readonly StormImage[];
  readonly unshelves: readonly StormUnshelve[];
  readonly shelves: readonly StormShelve[];
  /** Data on the hosts before the start. */
  readonly holdings: readonly StormHolding[];
  readonly faults: readonly StormFault[];
  /** A storm that has not ended after this time counts as hung. */
  readonly limitMs: number;
}

export interface StormHost {
  readonly name: string;
  readonly zone: number;
  readonly upBytesPerSecond: number;
  readonly downBytesPerSecond: number;
  readonly diskWriteBytesPerSecond: number;
}

export interface StormZone {
  readonly name: string;
  /** Traffic to and from other zones uses these links. */
  readonly upBytesPerSecond: number;
  readonly downBytesPerSecond: number;
}

/** The link of the image store, for data from seeders and for reads from Glance. It is outside of all zones. */
export interface StormOrigin {
  readonly bytesPerSecond: number;
  /** Number of seeders. Each has all images from the start, except the unread ones. */
  readonly seeders: number;
  /** Whether nodes can read images from Glance. */
  readonly isReadable: boolean;
  /** Time until Glance sends the first byte of a read. */
  readonly readDelayMs: number;
  /** The origin budget of the cluster. */
  readonly budgetBytesPerSecond: number;
  readonly budgetReads: number;
  /** Number of requests that Glance serves at the same time. Default: no limit. */
  readonly workers?: number;
}

export interface StormControl {
  /** Time of a message between two hosts, including its processing. */
  readonly hopMs: number;
  /** Time to verify 1 MiB. */
  readonly verifyMs: number;
  /** Maximum random additional time of a message. Messages between two hosts keep their order. */
  readonly jitterMs: number;
}

/** All chunks have 64 KiB. Their number determines the segments. */
export interface StormPack {
  readonly chunks: number;
  /** Part of its size that is left after compression. Only the bound uses it. Default: 1. */
  readonly compressedShare?: number;
}

/**
 * Images that share data use the same chunks of the same packs. Zeros are omitted, because they are never transferred.
 */
export interface StormImage {
  readonly name: string;
  readonly runs: readonly StormRun[];
  /** No seeder has read the image, so it has no manifest at the start. */
  readonly isUnread?: boolean;
  /** The host that shelved the image before the start. A seeder has signed it. `holdings` has its changed chunks. */
  readonly shelvedOn?: number;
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

/** From this time on the host has the whole image. */
export type StormShelve = StormUnshelve;

export interface StormHolding {
  readonly host: number;
  readonly run: StormRun;
}

/** `untilMs` may be Infinity. */
export type StormFault =
  | { readonly kind: 'kill'; readonly host: number; readonly atMs: number }
  /** Follows a kill. `tornChunks`: number of chunks that are lost, the last ones that were written. */
  | { readonly kind: 'restart'; readonly host: number; readonly atMs: number; readonly tornChunks: number }
  /** The host does nothing, but its connections stay open. */
  | { readonly kind: 'stall'; readonly host: number; readonly atMs: number; readonly untilMs: number }
  /** The links or the CPU of a host have this fraction of their speed. */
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
   * `badChunks`: the host sends wrong data. `falseHaves`: it claims all chunks, and answers "absent". `silent`: it
   * claims all chunks, and never answers. `slow`: it claims all chunks, and sends them very slowly.
   */
  | {
      readonly kind: 'lie';
      readonly host: number;
      readonly atMs: number;
      readonly lie: 'badChunks' | 'falseHaves' | 'silent' | 'slow';
    }
  /** The listed hosts cannot reach the others, the seeders and the store. */
  | { readonly kind: 'partition'; readonly hosts: readonly number[]; readonly atMs: number; readonly untilMs: number }
  /**
   * Seeders stop: the first `count` of them, or all. `isOrderly`: each one waits until its rule for leaving allows it.
   * `isSilent`: their machines fail, so their connections are not reset. Only the simulator uses `count` and `isSilent`.
   */
  | {
      readonly kind: 'seedersLeave';
      readonly atMs: number;
      readonly isOrderly: boolean;
      readonly isSilent?: boolean;
      readonly count?: number;
    }
  /** Reads from Glance are refused, never answered, or stop half-way. */
  | {
      readonly kind: 'originFails';
      readonly atMs: number;
      readonly untilMs: number;
      readonly how: 'errors' | 'hangs' | 'truncates';
    };
