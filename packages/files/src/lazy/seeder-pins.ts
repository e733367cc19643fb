/**
 * A lazy file can outlive its image in Glance, so a seeder must pin every chunk of the file that this host is missing.
 */
import type { PackCache } from '@quarry/content';
import { findAbsentRanges, withoutChunksOf } from '@quarry/image';
import type { KeptRawImage, LazyImages } from './lazy-deps.ts';
import type { RawImage, IdleOptions } from './lazy-port.ts';

/** The pins that one lazy file holds on the seeders. */
export interface SeederPins {
  /**
   * Requests the pin that the file currently needs, unless it was already requested. Returns undefined if no pin is
   * needed.
   */
  request(owner: IdleOptions): KeptRawImage | undefined;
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
 * Chooses the raw image to pin, which must contain all chunks that this host will still be missing. The base image is
 * preferred, because a seeder may have evicted a snapshot's changed blocks or would have to copy them out of Glance's
 * file.
 */
function chooseRawImage(
  cache: Pick<PackCache, 'present'>,
  rawImage: RawImage,
  { base, arriving = [] }: IdleOptions,
): RawImage | undefined {
  const absent = findAbsentRanges(cache, rawImage.manifest);
  const missing = withoutChunksOf(rawImage.manifest, absent, arriving);
  if (missing.length === 0) return undefined;
  if (!base) return rawImage;
  if (withoutChunksOf(rawImage.manifest, missing, base.ranges).length > 0) return rawImage;
  return findAbsentRanges(cache, base.manifest, base.ranges).length > 0 ? base : undefined;
}
