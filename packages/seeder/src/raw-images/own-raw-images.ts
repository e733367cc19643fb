/** Looks up and deletes the raw image records signed by this seeder. */
import { isOfImage, isOwnRecord, possibleRawImageRef } from '@quarry/content';
import type { ImageCatalog, ImageRecord, ImageRef, Signer } from '@quarry/content';

export interface OwnRawImagesDeps {
  readonly catalog: ImageCatalog;
  readonly signer: Signer;
  /** Deletes the raw image records selected by `which`, along with any packs that nothing else uses. */
  readonly forget: (rawImage: ImageRef, which: (record: ImageRecord) => boolean) => Promise<unknown>;
}

/** Deletes the raw image of `ref` if this seeder has deleted or replaced its source image. */
export async function forgetStale(deps: OwnRawImagesDeps, ref: ImageRef): Promise<void> {
  const rawImageRef = possibleRawImageRef(ref);
  const rawImage = rawImageRef && (await findOwn(deps, rawImageRef));
  const image = rawImage && (await findOwn(deps, ref));
  if (!rawImage || (image && isRawImageOf(image, rawImage))) return;
  await deps.forget(rawImage.ref, (other) => isOwn(deps, other) && other.publishedAtMs === rawImage.publishedAtMs);
}

/** Returns this seeder's record of an image, unless the seeder has already signed a raw image for it. */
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
