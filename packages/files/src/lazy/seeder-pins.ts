/** A lazy file may outlive its image in Glance. So a seeder must pin each chunk of it that this host lacks. */
import type { PackCache } from '@quarry/content';
import { chunksInImage, findAbsentRanges, selectRanges } from '@quarry/image';
import type { KeptView, LazyImages } from './lazy-deps.ts';
import type { GuestView, IdleOptions } from './lazy-port.ts';

/** The pins of one lazy file on the seeders. */
export interface SeederPins {
  /** Requests the pin that the file needs now, unless it was requested before. Undefined: the file needs none. */
  request(owner: IdleOptions): KeptView | undefined;
  /** Ends all pins. */
  release(): void;
}

export function createSeederPins(
  { cache, images }: { readonly cache: Pick<PackCache, 'present'>; readonly images: Pick<LazyImages, 'keep'> },
  view: GuestView,
): SeederPins {
  const pins = new Map<string, KeptView>();
  return {
    request(owner) {
      const chosen = chooseView(cache, view, owner);
      if (!chosen) return undefined;
      const pin = pins.get(chosen.manifest.id) ?? images.keep(chosen);
      pins.set(chosen.manifest.id, pin);
      return pin;
    },
    release() {
      for (const pin of pins.values()) pin.release();
      pins.clear();
    },
  };
}

/**
 * The view that has all chunks that stay absent. The base image comes first: a seeder may have evicted the changes of a
 * snapshot, or would have to copy them out of Glance's file.
 */
function chooseView(
  cache: Pick<PackCache, 'present'>,
  view: GuestView,
  { base, arriving = [] }: IdleOptions,
): GuestView | undefined {
  const absent = findAbsentRanges(cache, view.manifest);
  const isArriving = chunksInImage(view.manifest, arriving);
  const lacking = selectRanges(view.manifest, (pack, chunk) => !isArriving(pack, chunk), absent);
  if (lacking.length === 0) return undefined;
  if (!base) return view;
  const isInBase = chunksInImage(view.manifest, base.ranges);
  const outsideBase = selectRanges(view.manifest, (pack, chunk) => !isInBase(pack, chunk), lacking);
  if (outsideBase.length > 0) return view;
  return findAbsentRanges(cache, base.manifest, base.ranges).length > 0 ? base : undefined;
}
