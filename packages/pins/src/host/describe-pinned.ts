import type { ImageCatalog, PackId } from '@quarry/content';
import { findImage, getDescriptors } from '@quarry/download';
import type { FindImageDeps, FoundManifest, ImageFileDeps } from '@quarry/download';
import type { Abortable } from '@quarry/runtime';
import { refusal } from '../pin-error.ts';
import { unionOf } from './decide-space.ts';
import type { PinNeeds } from './decide-space.ts';
import { findListed, needsOf } from './pin-work.ts';
import type { PinJob } from './pin-work.ts';

export type DescribeDeps = ImageFileDeps & Omit<FindImageDeps, 'origin'> & { readonly catalog: ImageCatalog };

export interface NeededImage {
  readonly found: FoundManifest;
  readonly needs: PinNeeds;
}

/** Timeout for querying peers for a manifest or a pack descriptor. */
const SEARCH_MS = 5000;
/** Maximum number of pack descriptors that `findNeeds` holds in memory. Each takes up to 144 KiB. */
const BATCH_PACKS = 64;

/**
 * Finds the chunks that an image uses in the `chosen` packs. The pack descriptors are not retained, because they take
 * 576 MiB for a 1 TiB image.
 * @throws ImageError IMAGE_UNKNOWN_LAYOUT, IMAGE_BAD_MANIFEST; the signal's reason
 */
export async function findNeeds(
  deps: DescribeDeps,
  found: FoundManifest,
  chosen: readonly PackId[],
  { signal }: Abortable,
): Promise<NeededImage> {
  const { manifest } = found;
  const parts: { readonly needs: PinNeeds }[] = [];
  for (let first = 0; first < chosen.length; first += BATCH_PACKS) {
    const packs = chosen.slice(first, first + BATCH_PACKS);
    const descriptors = await getDescriptors(deps, { ...manifest, packs }, { searchMs: SEARCH_MS, signal });
    parts.push({ needs: await needsOf(manifest, descriptors) });
  }
  return { found, needs: unionOf(parts) };
}

/**
 * Finds the image record and manifest for a pin, locally or on other hosts, without saving them.
 * @throws PinError PIN_REFUSED; ImageError IMAGE_UNKNOWN_LAYOUT; the signal's reason
 */
export async function findPinned(deps: DescribeDeps, { pin, record, signal }: PinJob): Promise<FoundManifest> {
  if (!record) {
    const listed = await findListed(deps, pin);
    if (listed) return listed;
    throw refusal('the image was deleted, or is signed only with a previous cluster key');
  }
  const options = { record, searchMs: SEARCH_MS, signal };
  const { found, reason } = await findImage({ ...deps, origin: undefined }, record.ref, options);
  if (found) return found;
  throw reason;
}
