import type { ImageRef } from '@quarry/content';
import { ReadOrder } from './read-order.ts';
import { isPrivate, type WatchedImage, type WatchStage } from './watch-state.ts';

type Images = ReadonlyMap<ImageRef, WatchedImage>;

/**
 * The images that the seeder tracks in the origin, indexed by ID. The subsets and totals are updated with each change,
 * so that the cost of a request or a read does not grow with the number of images.
 */
export interface ImageIndex {
  readonly all: Images;
  readonly queued: Images;
  /** The queued images that a host is waiting for. */
  readonly awaited: Images;
  /** The seeded images whose chunks the seeder retains. */
  readonly retained: Images;
  readonly counts: Readonly<Record<WatchStage, number>>;
  readonly order: Pick<ReadOrder, 'next' | 'dueAtMs'>;
  readonly put: (image: WatchedImage) => void;
  readonly delete: (ref: ImageRef) => void;
}

export function createImageIndex(initial: readonly WatchedImage[]): ImageIndex {
  const all = new Map<ImageRef, WatchedImage>();
  const queued = new Map<ImageRef, WatchedImage>();
  const awaited = new Map<ImageRef, WatchedImage>();
  const retained = new Map<ImageRef, WatchedImage>();
  const counts = { queued: 0, seeded: 0, skipped: 0 };
  const order = new ReadOrder();
  const set = (ref: ImageRef, image: WatchedImage | undefined): void => {
    const update = (images: Map<ImageRef, WatchedImage>, belongs: boolean): void => {
      if (image && belongs) images.set(ref, image);
      else images.delete(ref);
    };
    const old = all.get(ref);
    if (old) counts[old.stage] -= 1;
    if (image) counts[image.stage] += 1;
    const isQueued = image?.stage === 'queued';
    update(all, true);
    update(queued, isQueued);
    update(awaited, isQueued && image.isAwaited === true);
    update(retained, image?.stage === 'seeded' && !isPrivate(image));
    order.set(ref, queued.get(ref));
  };
  const put = (image: WatchedImage): void => set(image.ref, image);
  for (const image of initial) put(image);
  return { all, queued, awaited, retained, counts, order, put, delete: (ref) => set(ref, undefined) };
}
