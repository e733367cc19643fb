/**
 * The guest view of an image is its raw form, cut every 64 KiB. It has a record and a manifest of its own. The record
 * has the size and the hash of the image in the origin, so that the key of an image gives the key of its view. The
 * manifest has the size of the raw form, and no hash. Only the signature of a seeder connects the two.
 */
import { imageRef, type ImageRef } from './ids.ts';
import type { ImageKey } from './image-key.ts';
import { ContentError } from './limits.ts';

const PREFIX = 'guest-view:';

/** @throws as `imageRef`, if the reference gets too long */
export function guestViewRef(image: ImageRef): ImageRef {
  return imageRef(PREFIX + image);
}

export function guestViewKey({ ref, imageBytes, hash }: ImageKey): ImageKey {
  return { ref: guestViewRef(ref), imageBytes, hash };
}

/** Whether the reference is reserved for guest views. No origin or user may give it to an image. */
export function isGuestView(ref: string): boolean {
  return ref.startsWith(PREFIX);
}

/** The reference of the guest view, if the image can have one: it is no view, and its reference is short enough. */
export function possibleViewRef(image: ImageRef): ImageRef | undefined {
  return isGuestView(image) || Buffer.byteLength(PREFIX + image) > 255 ? undefined : guestViewRef(image);
}

/** The key of the guest view, if the image can have one. */
export function possibleViewKey(image: ImageKey): ImageKey | undefined {
  return possibleViewRef(image.ref) && guestViewKey(image);
}

/** The image whose guest view has this reference. Undefined for any other reference. */
export function imageOfGuestView(ref: ImageRef): ImageRef | undefined {
  return ref.startsWith(PREFIX) && ref !== PREFIX ? imageRef(ref.slice(PREFIX.length)) : undefined;
}

/** Operators and origins know only images. Gives the record or key of a guest view the reference of its image. */
export function asImage<T extends { readonly ref: ImageRef }>(item: T): T {
  const ref = imageOfGuestView(item.ref);
  return ref ? { ...item, ref } : item;
}

/** @throws ContentError CONTENT_BAD_NAME if the name of an image is reserved for guest views */
export function refuseViewName(name: string): void {
  if (isGuestView(name))
    throw new ContentError('CONTENT_BAD_NAME', `names that begin with "${PREFIX}" are reserved. Use another name`);
}
