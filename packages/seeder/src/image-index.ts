import type { ImageRef } from '@quarry/content';
import type { WatchedImage } from './watch-state.ts';

/**
 * The images that the seeder tracks in the origin, indexed by ID. Queued images have a separate map, so that the cost
 * of queue operations does not grow with the total number of images.
 */
export interface ImageIndex {
  readonly all: ReadonlyMap<ImageRef, WatchedImage>;
  readonly queued: ReadonlyMap<ImageRef, WatchedImage>;
  readonly put: (image: WatchedImage) => void;
  readonly delete: (ref: ImageRef) => void;
}

export function createImageIndex(initial: readonly WatchedImage[]): ImageIndex {
  const all = new Map<ImageRef, WatchedImage>();
  const queued = new Map<ImageRef, WatchedImage>();
  const put = (image: WatchedImage): void => {
    all.set(image.ref, image);
    if (image.stage === 'queued') queued.set(image.ref, image);
    else queued.delete(image.ref);
  };
  for (const image of initial) put(image);
  return {
    all,
    queued,
    put,
    delete(ref) {
      all.delete(ref);
      queued.delete(ref);
    },
  };
}
