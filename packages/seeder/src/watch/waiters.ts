import type { ImageRef, PeerId } from '@quarry/content';
import type { Clock } from '@quarry/runtime';

/**
 * `never`: no host has waited. `copy`: none has, but one will keep the image.
 * `ended`: all that did have left, were refused, or have stopped polling.
 */
export type Wait = 'never' | 'copy' | 'ended' | 'signature' | 'chunks';

/** The hosts that wait for queued images. */
export interface Waiters {
  /** Notes a poll. `needsChunks`: see the request `refill`. */
  poll(ref: ImageRef, peer: PeerId, wait: { readonly needsChunks: boolean; readonly isPrefetch: boolean }): void;
  /** The images for which a host has polled, and not only a prefetch. */
  downloads(): readonly ImageRef[];
  leave(ref: ImageRef, peer: PeerId): void;
  /** Notes the request `copy`. It needs no polls, so a read goes on when another seeder begins to decide. */
  noteCopy(ref: ImageRef): void;
  find(ref: ImageRef): Wait;
  /** Forgets the images that `which` selects. */
  remove(which: (ref: ImageRef) => boolean): void;
}

/** A host polls every two seconds. */
const POLL_LASTS_MS = 30_000;

export function createWaiters(clock: Pick<Clock, 'now'>): Waiters {
  const images = new Map<ImageRef, { readonly polledAtMs: Map<PeerId, number>; needsChunks: boolean }>();
  const downloads = new Set<ImageRef>();
  const copies = new Set<ImageRef>();
  return {
    noteCopy: (ref) => void copies.add(ref),
    downloads: () => [...downloads],
    poll(ref, peer, { needsChunks, isPrefetch }) {
      if (!isPrefetch) downloads.add(ref);
      const image = images.get(ref) ?? { polledAtMs: new Map<PeerId, number>(), needsChunks };
      image.polledAtMs.set(peer, clock.now());
      image.needsChunks ||= needsChunks;
      images.set(ref, image);
    },
    leave: (ref, peer) => void images.get(ref)?.polledAtMs.delete(peer),
    find(ref) {
      const image = images.get(ref);
      if (!image) return copies.has(ref) ? 'copy' : 'never';
      if (image.polledAtMs.values().every((atMs) => clock.now() - atMs >= POLL_LASTS_MS)) return 'ended';
      return image.needsChunks ? 'chunks' : 'signature';
    },
    remove(which) {
      for (const ref of images.keys()) if (which(ref)) images.delete(ref);
      for (const ref of downloads) if (which(ref)) downloads.delete(ref);
      for (const ref of copies) if (which(ref)) copies.delete(ref);
    },
  };
}
