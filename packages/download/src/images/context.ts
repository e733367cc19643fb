import type { ImageRecord, PeerId } from '@quarry/content';
import type { AbortOptions } from '@quarry/runtime';
import type { RequestFromPeer } from './peer-requests.ts';
import type { ClusterImagesDeps } from './images-port.ts';
import type { Recent } from './recent.ts';
import type { Tombstones } from './tombstones.ts';
import type { TrackerChannel } from './tracker-channel.ts';

/** State shared by the lookups of records, manifests and descriptors, and by the handlers that serve them. */
export interface ImagesContext extends ClusterImagesDeps {
  readonly channel: TrackerChannel;
  readonly tombstones: Tombstones;
  readonly recent: Recent;
  readonly requestFromPeer: RequestFromPeer;
  readonly isTrusted: (record: ImageRecord) => boolean;
  /** See `ImageHandlers.isWithheld`. */
  readonly isWithheld: (record: ImageRecord) => boolean;
  readonly isSeeder: boolean;
  /** Returns the cluster members that are seeders. */
  readonly seeders: () => PeerId[];
  /** Sorts already connected peers first, because dialing a new connection is expensive. */
  readonly connectedFirst: (peers: readonly PeerId[]) => PeerId[];
  /**
   * Runs `work` with a timeout, resolving to undefined after `ms`. The signal passed to `work` is always aborted
   * afterwards, which cancels any outstanding requests.
   */
  readonly limited: <T>(
    ms: number,
    options: AbortOptions,
    work: (signal: AbortSignal) => Promise<T>,
  ) => Promise<T | undefined>;
}
