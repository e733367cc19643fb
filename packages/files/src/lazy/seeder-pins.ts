/** A lazy file may outlive its image in Glance. So a seeder must pin each chunk of it that this host lacks. */
import type { PackCache } from '@quarry/content';
import { findAbsentRanges, withoutChunksOf } from '@quarry/image';
import type { KeptRawImage, LazyImages } from './lazy-deps.ts';
import type { RawImage, IdleOptions } from './lazy-port.ts';

/** The pins of one lazy file on the seeders. */
export interface SeederPins {
  /** Requests the pin that the file needs now, unless it was requested before. Undefined: the file needs none. */
  request(owner: IdleOptions): KeptRawImage | undefined;
  /** Ends all pins. */
  release(): void;
}

export function createSeederPins(
  { cache, images }: { readonly cache: Pick<PackCache, 'present'>; readonly images: Pick<LazyImages, 'keep'> },
  rawImage: RawImage,
): SeederPins {
  const pins = new Map<string, KeptRawImage>();
  return {
    request(owner) {
      const chosen = chooseRawImage(cache, rawImage, owner);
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
 * The raw image that has all chunks that stay absent. The base image comes first: a seeder may have evicted the changes
 * of a snapshot, or would have to copy them out of Glance's file.
 */
function chooseRawImage(
  cache: Pick<PackCache, 'present'>,
  rawImage: RawImage,
  { base, arriving = [] }: IdleOptions,
): RawImage | undefined {
  const absent = findAbsentRanges(cache, rawImage.manifest);
  const lacking = withoutChunksOf(rawImage.manifest, absent, arriving);
  if (lacking.length === 0) return undefined;
  if (!base) return rawImage;
  if (withoutChunksOf(rawImage.manifest, lacking, base.ranges).length > 0) return rawImage;
  return findAbsentRanges(cache, base.manifest, base.ranges).length > 0 ? base : undefined;
}
