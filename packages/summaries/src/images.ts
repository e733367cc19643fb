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
