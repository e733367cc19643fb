/** Finds out from this host's catalog which snapshots borrow packs from which private base images. */
import { ownPacksOf, possibleRawImageRef } from '@quarry/content';
import type { ImageCatalog, ImageRecord, ImageRef, Manifest } from '@quarry/content';
import { packsUsedOnlyBy } from '@quarry/image';

type Catalog = Pick<ImageCatalog, 'findRecords' | 'findManifest' | 'countUses'>;

/** Returns the images that a snapshot borrows from. Unlike a pin's `baseImage`, users cannot choose them. */
export async function findPrivateBases(catalog: Catalog, snapshot: ImageRef): Promise<ReadonlySet<ImageRef>> {
  const manifests = await findManifests(catalog, await findRecords(catalog, snapshot));
  return new Set(manifests.flatMap(({ privateBase }) => privateBase?.key.ref ?? []));
}

/** Whether another image on this host uses one of the image's private packs. */
export async function isBorrowedFrom(catalog: Catalog, image: ImageRef): Promise<boolean> {
  const records = await findRecords(catalog, image);
  const unshared = new Set(await packsUsedOnlyBy(catalog, records));
  return (await findManifests(catalog, records)).flatMap(ownPacksOf).some((pack) => !unshared.has(pack));
}

async function findRecords(catalog: Catalog, image: ImageRef): Promise<readonly ImageRecord[]> {
  const refs = [image, possibleRawImageRef(image) ?? []].flat();
  return (await Promise.all(refs.map((ref) => catalog.findRecords(ref)))).flat();
}

async function findManifests(catalog: Catalog, records: readonly ImageRecord[]): Promise<readonly Manifest[]> {
  const manifests = await Promise.all(records.map(({ manifest }) => catalog.findManifest(manifest)));
  return manifests.filter((manifest) => manifest !== undefined);
}
