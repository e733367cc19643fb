import type { ImageCatalog, Manifest, PackDescriptor, PackId } from '@quarry/content';
import { findImage, getDescriptors } from '@quarry/download';
import type { FindImageDeps, FoundManifest, ImageFileDeps } from '@quarry/download';
import { refusal } from '../pin-error.ts';
import type { PinNeeds } from './decide-space.ts';
import { findListed, needsOf } from './pin-work.ts';
import type { PinJob } from './pin-work.ts';

export type DescribeDeps = ImageFileDeps & Omit<FindImageDeps, 'origin'> & { readonly catalog: ImageCatalog };

export interface DescribedPin {
  readonly found: FoundManifest;
  readonly descriptors: ReadonlyMap<PackId, PackDescriptor>;
  readonly needs: PinNeeds;
}

/** Maximum time for which peers are asked for a manifest or a descriptor. */
const SEARCH_MS = 5000;

/**
 * Finds the manifest of a pin and the descriptors of the chosen packs, here or on other hosts. Stores nothing.
 * @throws PinError PIN_REFUSED; ImageError IMAGE_UNKNOWN_PARTS, IMAGE_BAD_MANIFEST; the signal's reason
 */
export async function describePinned(
  deps: DescribeDeps,
  job: PinJob,
  choosePacks: (manifest: Manifest) => readonly PackId[],
): Promise<DescribedPin> {
  const found = await findManifest(deps, job);
  const { manifest } = found;
  const options = { searchMs: SEARCH_MS, signal: job.signal };
  const descriptors = await getDescriptors(deps, { ...manifest, packs: choosePacks(manifest) }, options);
  return { found, descriptors, needs: await needsOf(manifest, descriptors) };
}

async function findManifest(deps: DescribeDeps, { pin, record, signal }: PinJob): Promise<FoundManifest> {
  if (!record) {
    const listed = await findListed(deps.catalog, pin);
    if (listed) return listed;
    throw refusal('the image was deleted');
  }
  const options = { record, searchMs: SEARCH_MS, signal };
  const { found, reason } = await findImage({ ...deps, origin: undefined }, record.ref, options);
  if (found) return found;
  throw reason;
}
