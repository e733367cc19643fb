/** Selects the next queued image according to the rules in `fair-share.ts`. */
import type { ImageRef } from '@quarry/content';
import { followsBase, isBefore, mayStart, shareOwnerOf, urgencyOf, type Shares } from './fair-share.ts';
import type { WatchedImage } from './watch-state.ts';

export interface ReadSlots {
  /** The images currently being read. */
  readonly busy: ReadonlySet<ImageRef>;
  /** See `mayStart`. Default: no limit. */
  readonly maxConcurrent?: number;
  /**
   * Whether to start only images that a download is waiting for, or that can be signed without reading the Glance
   * store.
   */
  readonly isOnlyUrgent?: boolean;
  /** Whether to hold back an image because a host is expected to offer it soon. */
  readonly expectsOffer?: (image: WatchedImage) => boolean;
}

/** Returns the next image to read from the queued `images`, or undefined if none can start now. */
export function selectNextImage(
  images: ReadonlyMap<ImageRef, WatchedImage>,
  slots: ReadSlots,
  { wallMs, lastTurn }: Pick<Shares, 'lastTurn'> & { readonly wallMs: number },
): WatchedImage | undefined {
  const byProject = Map.groupBy(readingOf(images, slots), shareOwnerOf);
  const shares = {
    running: new Map(Array.from(byProject, ([project, { length }]) => [project, length])),
    lastTurn,
  };
  let best: WatchedImage | undefined;
  for (const image of startable(images, slots))
    if (image.notBeforeMs <= wallMs && (!best || isBefore(image, best, shares))) best = image;
  return best;
}

function readingOf(images: ReadonlyMap<ImageRef, WatchedImage>, { busy }: ReadSlots): WatchedImage[] {
  return [...busy].flatMap((ref) => images.get(ref) ?? []);
}

/** Returns the queued images that are eligible to start now, ignoring their individual backoff delays. */
export function startable(images: ReadonlyMap<ImageRef, WatchedImage>, slots: ReadSlots): WatchedImage[] {
  const { busy, maxConcurrent = Infinity, isOnlyUrgent = false, expectsOffer } = slots;
  const reading = readingOf(images, slots);
  return [...images.values()]
    .filter((image) => !busy.has(image.ref) && (urgencyOf(image) > 0 || !isOnlyUrgent))
    .filter((image) => !followsBase(image, image.baseImage && images.get(image.baseImage)))
    .filter((image) => !expectsOffer?.(image) && mayStart(image, reading, maxConcurrent));
}
