/**
 * A raw image is an image's content as the guest sees it, split into 64 KiB chunks. It has its own record and manifest.
 * The record carries the size and hash of the original image, so that the raw image's `ImageKey` can be derived from
 * the original's. The manifest carries the guest-visible size and no hash. Only the seeder's signature guarantees that
 * the manifest corresponds to the original image.
 */
import { imageRef, type ImageRef } from './ids.ts';
import type { ImageKey } from './image-key.ts';
import { ContentError } from './limits.ts';

const PREFIX = 'raw-image:';

/** @throws the same error as `imageRef` if the prefixed reference is too long */
export function rawImageRef(image: ImageRef): ImageRef {
  return imageRef(PREFIX + image);
}

export function rawImageKey({ ref, imageBytes, hash }: ImageKey): ImageKey {
  return { ref: rawImageRef(ref), imageBytes, hash };
}

/** Whether the reference is reserved for raw images. Origins and users must not assign such a reference to an image. */
export function isRawImage(ref: string): boolean {
  return ref.startsWith(PREFIX);
}

/** Returns the raw image's reference, or undefined if the image is itself a raw image or its reference is too long. */
export function possibleRawImageRef(image: ImageRef): ImageRef | undefined {
  return isRawImage(image) || Buffer.byteLength(PREFIX + image) > 255 ? undefined : rawImageRef(image);
}

/** Returns the raw image's key, or undefined if the image cannot have a raw image. */
export function possibleRawImageKey(image: ImageKey): ImageKey | undefined {
  return possibleRawImageRef(image.ref) && rawImageKey(image);
}

/** Returns the reference of the original image, or undefined if `ref` does not refer to a raw image. */
export function imageOfRawImage(ref: ImageRef): ImageRef | undefined {
  return ref.startsWith(PREFIX) && ref !== PREFIX ? imageRef(ref.slice(PREFIX.length)) : undefined;
}

/**
 * Replaces the reference in a raw image's record or key with that of the original image, because operators and origins
 * do not know about raw images.
 */
export function asImage<T extends { readonly ref: ImageRef }>(item: T): T {
  const ref = imageOfRawImage(item.ref);
  return ref ? { ...item, ref } : item;
}

/** @throws ContentError CONTENT_BAD_NAME if the image name is reserved for raw images */
export function refuseRawImageName(name: string): void {
  if (isRawImage(name))
    throw new ContentError('CONTENT_BAD_NAME', `names that start with "${PREFIX}" are reserved. Use another name`);
}
