/** Finds and deletes the records of raw images that this seeder has signed. */
import { isOfImage, isOwnRecord, possibleRawImageRef } from '@quarry/content';
import type { ImageCatalog, ImageRecord, ImageRef, Signer } from '@quarry/content';

export interface OwnRawImagesDeps {
  readonly catalog: ImageCatalog;
  readonly signer: Signer;
  /** Deletes the records of a raw image that `which` selects, and the packs that only they use. */
  readonly forget: (rawImage: ImageRef, which: (record: ImageRecord) => boolean) => Promise<unknown>;
}

/** Deletes the raw image of an image that this seeder has deleted, or has replaced with another one. */
export async function forgetStale(deps: OwnRawImagesDeps, ref: ImageRef): Promise<void> {
  const rawImageRef = possibleRawImageRef(ref);
  const rawImage = rawImageRef && (await findOwn(deps, rawImageRef));
  const image = rawImage && (await findOwn(deps, ref));
  if (!rawImage || (image && isRawImageOf(image, rawImage))) return;
  await deps.forget(rawImage.ref, (other) => isOwn(deps, other) && other.publishedAtMs === rawImage.publishedAtMs);
}

/** This seeder's record of an image, if it has signed no raw image of it. */
export async function findWithoutRawImage(deps: OwnRawImagesDeps, ref: ImageRef): Promise<ImageRecord | undefined> {
  const rawImageRef = possibleRawImageRef(ref);
  const [image, rawImage] = await Promise.all([findOwn(deps, ref), rawImageRef && findOwn(deps, rawImageRef)]);
  return image && rawImage && isRawImageOf(image, rawImage) ? undefined : image;
}

export function isRawImageOf(image: ImageRecord, rawImage: ImageRecord): boolean {
  return isOfImage(image)(rawImage) && rawImage.dedupScope === image.dedupScope;
}

export async function findOwn(deps: OwnRawImagesDeps, ref: ImageRef): Promise<ImageRecord | undefined> {
  return (await deps.catalog.findRecords(ref)).find((record) => isOwn(deps, record));
}

export function isOwn({ signer }: OwnRawImagesDeps, record: ImageRecord): boolean {
  return isOwnRecord(signer, record);
}
