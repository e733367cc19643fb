/** Finds and deletes the records of views that this seeder has signed. */
import { isOfImage, isOwnRecord, possibleViewRef } from '@quarry/content';
import type { ImageCatalog, ImageRecord, ImageRef, Signer } from '@quarry/content';

export interface OwnViewsDeps {
  readonly catalog: ImageCatalog;
  readonly signer: Signer;
  /** Deletes the records of a view that `which` selects, and the packs that only they use. */
  readonly forget: (view: ImageRef, which: (record: ImageRecord) => boolean) => Promise<unknown>;
}

/** Deletes the view of an image that this seeder has deleted, or has replaced with another one. */
export async function forgetStale(deps: OwnViewsDeps, ref: ImageRef): Promise<void> {
  const viewRef = possibleViewRef(ref);
  const view = viewRef && (await findOwn(deps, viewRef));
  const image = view && (await findOwn(deps, ref));
  if (!view || (image && isViewOf(image, view))) return;
  await deps.forget(view.ref, (other) => isOwn(deps, other) && other.publishedAtMs === view.publishedAtMs);
}

/** This seeder's record of an image, if it has signed no view of it. */
export async function findWithoutView(deps: OwnViewsDeps, ref: ImageRef): Promise<ImageRecord | undefined> {
  const viewRef = possibleViewRef(ref);
  const [image, view] = await Promise.all([findOwn(deps, ref), viewRef && findOwn(deps, viewRef)]);
  return image && view && isViewOf(image, view) ? undefined : image;
}

export function isViewOf(image: ImageRecord, view: ImageRecord): boolean {
  return isOfImage(image)(view) && view.domain === image.domain;
}

export async function findOwn(deps: OwnViewsDeps, ref: ImageRef): Promise<ImageRecord | undefined> {
  return (await deps.catalog.findRecords(ref)).find((record) => isOwn(deps, record));
}

export function isOwn({ signer }: OwnViewsDeps, record: ImageRecord): boolean {
  return isOwnRecord(signer, record);
}
