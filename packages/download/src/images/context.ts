import type { ImageRecord, PeerId } from '@quarry/content';
import type { AbortOptions } from '@quarry/runtime';
import type { RequestFromPeer } from './peer-requests.ts';
import type { ClusterImagesDeps } from './images-port.ts';
import type { Recent } from './recent.ts';
import type { Tombstones } from './tombstones.ts';
import type { TrackerChannel } from './tracker-channel.ts';

/** What the searches and the server share. */
export interface ImagesContext extends ClusterImagesDeps {
  readonly channel: TrackerChannel;
  readonly tombstones: Tombstones;
  readonly recent: Recent;
  readonly requestFromPeer: RequestFromPeer;
  readonly isTrusted: (record: ImageRecord) => boolean;
  /** Whether this host is a seeder. */
  readonly isSeeder: boolean;
  /** The seeders among the members. */
  readonly seeders: () => PeerId[];
  /** Puts the connected peers first, because a dial is expensive. */
  readonly connectedFirst: (peers: readonly PeerId[]) => PeerId[];
  /** Resolves to undefined after `ms`. The signal of `work` aborts at the end, which cancels remaining requests. */
  readonly limited: <T>(
    ms: number,
    options: AbortOptions,
    work: (signal: AbortSignal) => Promise<T>,
  ) => Promise<T | undefined>;
}
