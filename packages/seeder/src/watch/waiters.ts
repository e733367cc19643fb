import type { ImageRef, PeerId } from '@quarry/content';
import type { Clock } from '@quarry/runtime';

/**
 * `never`: no host has waited. `copy`: none has, but one will keep the image.
 * `ended`: all that did have left, were refused, or have stopped polling.
 */
export type Wait = 'never' | 'replica' | 'ended' | 'signature' | 'chunks';

/** The hosts that wait for queued images. */
export interface Waiters {
  /** Notes a poll. `needsChunks`: see the request `refill`. */
  poll(ref: ImageRef, peer: PeerId, wait: { readonly needsChunks: boolean; readonly isPrefetch: boolean }): void;
  /** The images for which a download waits now, and not only a prefetch. */
  downloads(): readonly ImageRef[];
  leave(ref: ImageRef, peer: PeerId): void;
  /** Notes the request `copy`. It needs no polls, so a read goes on when another seeder begins to decide. */
  noteReplica(ref: ImageRef): void;
  find(ref: ImageRef): Wait;
  /** Forgets the images that `which` selects. */
  remove(which: (ref: ImageRef) => boolean): void;
}

/** A host polls every two seconds. */
const POLL_LASTS_MS = 30_000;

interface Polls {
  /** The time of each host's last poll, and of its last one for a download. */
  readonly polledAtMs: Map<PeerId, number>;
  readonly downloadsAtMs: Map<PeerId, number>;
  needsChunks: boolean;
}

export function createWaiters(clock: Pick<Clock, 'now'>): Waiters {
  const images = new Map<ImageRef, Polls>();
  const copies = new Set<ImageRef>();
  const hasLivePoll = (times: Map<PeerId, number>): boolean =>
    times.values().some((atMs) => clock.now() - atMs < POLL_LASTS_MS);
  return {
    noteReplica: (ref) => void copies.add(ref),
    downloads: () => [...images].flatMap(([ref, { downloadsAtMs }]) => (hasLivePoll(downloadsAtMs) ? ref : [])),
    poll(ref, peer, { needsChunks, isPrefetch }) {
      const image = images.get(ref) ?? { polledAtMs: new Map(), downloadsAtMs: new Map(), needsChunks };
      image.polledAtMs.set(peer, clock.now());
      if (!isPrefetch) image.downloadsAtMs.set(peer, clock.now());
      image.needsChunks ||= needsChunks;
      images.set(ref, image);
    },
    leave(ref, peer) {
      images.get(ref)?.polledAtMs.delete(peer);
      images.get(ref)?.downloadsAtMs.delete(peer);
    },
    find(ref) {
      const image = images.get(ref);
      if (!image) return copies.has(ref) ? 'replica' : 'never';
      if (!hasLivePoll(image.polledAtMs)) return 'ended';
      return image.needsChunks ? 'chunks' : 'signature';
    },
    remove(which) {
      for (const ref of images.keys()) if (which(ref)) images.delete(ref);
      for (const ref of copies) if (which(ref)) copies.delete(ref);
    },
  };
}
