import type { ImageRef, PeerId } from '@quarry/content';
import type { Clock } from '@quarry/runtime';

/**
 * What hosts are waiting for. `never`: no host has waited for the image. `replica`: none has waited, but one will store
 * a replica. `ended`: all waiting hosts have left, were refused, or stopped polling.
 */
export type Wait = 'never' | 'replica' | 'ended' | 'signature' | 'chunks';

/** Tracks the hosts that are waiting for queued images. */
export interface Waiters {
  /** Records a poll from a waiting host. For `needsChunks`, see the `refill` request. */
  poll(ref: ImageRef, peer: PeerId, wait: { readonly needsChunks: boolean; readonly isPrefetch: boolean }): void;
  /** Returns the images that a download, rather than just a prefetch, is currently waiting for. */
  downloads(): readonly ImageRef[];
  /**
   * Removes a host's wait, and the image's `replica` request. Returns whether this leaves no host waiting for the
   * image.
   */
  leave(ref: ImageRef, peer: PeerId): boolean;
  /**
   * Records a `replica` request. It stays in effect without polling, so the read continues if another seeder takes over
   * replica placement.
   */
  noteReplica(ref: ImageRef): void;
  find(ref: ImageRef): Wait;
  /** Removes the images selected by `which`. */
  remove(which: (ref: ImageRef) => boolean): void;
}

/** A host counts as waiting for this long after its last poll. Hosts poll every two seconds. */
const POLL_LASTS_MS = 30_000;

interface Polls {
  /** The time of each host's last poll, and of its last poll on behalf of a download. */
  readonly polledAtMs: Map<PeerId, number>;
  readonly downloadsAtMs: Map<PeerId, number>;
  needsChunks: boolean;
}

export function createWaiters(clock: Pick<Clock, 'now'>): Waiters {
  const images = new Map<ImageRef, Polls>();
  const replicas = new Set<ImageRef>();
  const hasLivePoll = (times: Map<PeerId, number>): boolean =>
    times.values().some((atMs) => clock.now() - atMs < POLL_LASTS_MS);
  return {
    noteReplica: (ref) => void replicas.add(ref),
    downloads: () => [...images].flatMap(([ref, { downloadsAtMs }]) => (hasLivePoll(downloadsAtMs) ? ref : [])),
    poll(ref, peer, { needsChunks, isPrefetch }) {
      const image = images.get(ref) ?? { polledAtMs: new Map(), downloadsAtMs: new Map(), needsChunks };
      image.polledAtMs.set(peer, clock.now());
      if (!isPrefetch) image.downloadsAtMs.set(peer, clock.now());
      image.needsChunks ||= needsChunks;
      images.set(ref, image);
    },
    leave(ref, peer) {
      const image = images.get(ref);
      replicas.delete(ref);
      image?.polledAtMs.delete(peer);
      image?.downloadsAtMs.delete(peer);
      return !image || !hasLivePoll(image.polledAtMs);
    },
    find(ref) {
      const image = images.get(ref);
      if (!image) return replicas.has(ref) ? 'replica' : 'never';
      if (!hasLivePoll(image.polledAtMs)) return 'ended';
      return image.needsChunks ? 'chunks' : 'signature';
    },
    remove(which) {
      for (const ref of images.keys()) if (which(ref)) images.delete(ref);
      for (const ref of replicas) if (which(ref)) replicas.delete(ref);
    },
  };
}
