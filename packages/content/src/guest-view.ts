/**
 * The guest view of an image is its raw form, cut every 64 KiB. It has a record and a manifest of its own. The record
 * has the size and the hash of the image in the origin, so that the key of an image gives the key of its view. The
 * manifest has the size of the raw form, and no hash. Only the signature of a trusted seeder connects the two.
 */
import { imageRef, type ImageRef } from './ids.ts';
import type { ImageKey } from './image-key.ts';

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

/** The key of the guest view, if the image can have one: it is no view itself, and its reference is short enough. */
export function possibleViewKey(image: ImageKey): ImageKey | undefined {
  return isGuestView(image.ref) || Buffer.byteLength(PREFIX + image.ref) > 255 ? undefined : guestViewKey(image);
}

/** The image whose guest view has this reference. Undefined for any other reference. */
export function imageOfGuestView(ref: ImageRef): ImageRef | undefined {
  return ref.startsWith(PREFIX) && ref !== PREFIX ? imageRef(ref.slice(PREFIX.length)) : undefined;
}
