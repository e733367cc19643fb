/** Applies the rules of `fair-share.ts` to the queued images. */
import type { ImageRef } from '@quarry/content';
import { followsBase, isBefore, mayStart, shareOwnerOf, urgencyOf, type Shares } from './fair-share.ts';
import type { WatchedImage } from './watch-state.ts';

export interface ReadSlots {
  /** The images that are being read. */
  readonly busy: ReadonlySet<ImageRef>;
  /** See `mayStart`. Default: no limit. */
  readonly maxAtOnce?: number;
  /** Whether only images may start for which a download waits, or that need no read of the store. */
  readonly isOnlyUrgent?: boolean;
  /** Whether an image must not start now, because its offer may come soon. */
  readonly expectsOffer?: (image: WatchedImage) => boolean;
}

/** The image to read next, if one may start now. `images` are the queued ones. */
export function firstOf(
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

/** The queued images that may start now, apart from their own pauses. */
export function startable(images: ReadonlyMap<ImageRef, WatchedImage>, slots: ReadSlots): WatchedImage[] {
  const { busy, maxAtOnce = Infinity, isOnlyUrgent = false, expectsOffer } = slots;
  const reading = readingOf(images, slots);
  return [...images.values()]
    .filter((image) => !busy.has(image.ref) && (urgencyOf(image) > 0 || !isOnlyUrgent))
    .filter((image) => !followsBase(image, image.baseImage && images.get(image.baseImage)))
    .filter((image) => !expectsOffer?.(image) && mayStart(image, reading, maxAtOnce));
}
