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

/** The image whose guest view has this reference. Undefined for any other reference. */
export function imageOfGuestView(ref: ImageRef): ImageRef | undefined {
  return ref.startsWith(PREFIX) && ref !== PREFIX ? imageRef(ref.slice(PREFIX.length)) : undefined;
}
