/**
 * The raw image is what a guest reads from an image, cut every 64 KiB. It has a record and a manifest of its own. The
 * record has the size and the hash of the image in the origin, so that the key of an image gives the key of its raw
 * image. The manifest has the size that the guest sees, and no hash. Only the signature of a seeder connects the two.
 */
import { imageRef, type ImageRef } from './ids.ts';
import type { ImageKey } from './image-key.ts';
import { ContentError } from './limits.ts';

const PREFIX = 'raw-image:';

/** @throws as `imageRef`, if the reference gets too long */
export function rawImageRef(image: ImageRef): ImageRef {
  return imageRef(PREFIX + image);
}

export function rawImageKey({ ref, imageBytes, hash }: ImageKey): ImageKey {
  return { ref: rawImageRef(ref), imageBytes, hash };
}

/** Whether the reference is reserved for raw images. No origin or user may give it to an image. */
export function isRawImage(ref: string): boolean {
  return ref.startsWith(PREFIX);
}

/** The reference of the raw image, if the image can have one: it is no raw image, and its reference is short enough. */
export function possibleRawImageRef(image: ImageRef): ImageRef | undefined {
  return isRawImage(image) || Buffer.byteLength(PREFIX + image) > 255 ? undefined : rawImageRef(image);
}

/** The key of the raw image, if the image can have one. */
export function possibleRawImageKey(image: ImageKey): ImageKey | undefined {
  return possibleRawImageRef(image.ref) && rawImageKey(image);
}

/** The image whose raw image has this reference. Undefined for any other reference. */
export function imageOfRawImage(ref: ImageRef): ImageRef | undefined {
  return ref.startsWith(PREFIX) && ref !== PREFIX ? imageRef(ref.slice(PREFIX.length)) : undefined;
}

/** Operators and origins know only images. Gives the record or key of a raw image the reference of its image. */
export function asImage<T extends { readonly ref: ImageRef }>(item: T): T {
  const ref = imageOfRawImage(item.ref);
  return ref ? { ...item, ref } : item;
}

/** @throws ContentError CONTENT_BAD_NAME if the name of an image is reserved for raw images */
export function refuseRawImageName(name: string): void {
  if (isRawImage(name))
    throw new ContentError('CONTENT_BAD_NAME', `names that begin with "${PREFIX}" are reserved. Use another name`);
}
