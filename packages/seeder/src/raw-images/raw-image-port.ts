import type { ImageRef, Manifest, OriginImage, PackReference, SeederObstacle } from '@quarry/content';
import type { AbortOptions } from '@quarry/runtime';
import type { Ownership } from './decide-shares.ts';
import type { EvictImages } from './raw-image-space.ts';

/** Why an image has no raw image. The reason is sent to hosts, so it must not include any image content. */
export interface RawImageObstacle {
  readonly reason: string;
  readonly obstacle?: SeederObstacle;
}

export interface RawImageBuilder {
  /**
   * Retains the raw image of a seeded image until the reference is released. A missing raw image is built as soon as a
   * caller supplies `image`, which carries the declared format and the owner. Until then, a community image is
   * accounted to the operator.
   */
  keep(ref: ImageRef, manifest: Manifest, image: OriginImage | undefined): PackReference;
  /**
   * Starts building the raw image of a signed image, unless one exists or the image was rejected. The raw image's
   * record and manifest are retained, but its chunks can be evicted. With `mayFetch`, source chunks that are missing
   * from the cache are fetched from hosts.
   */
  build(image: OriginImage, options: { readonly mayFetch: boolean }): Promise<void>;
  /** Whether the first attempt for this image is still in progress and depends on chunks that only hosts have. */
  needsHosts(ref: ImageRef): boolean;
  /** Resolves when the current attempt for this image has finished. */
  attempted(ref: ImageRef): Promise<void>;
  /**
   * Waits until the raw image of the image's base image is available (see `waitsFor`). Call this before chunking an
   * image: a snapshot chunked any earlier shares no chunks with a compressed base image, so every host would have to
   * fetch all of it from the seeder. Rejects only with the signal's reason.
   */
  awaitBaseImage(image: OriginImage, options: AbortOptions): Promise<void>;
  /** Whether an attempt to build this image's raw image is queued or running. False while waiting to retry. */
  isBuilding(ref: ImageRef): boolean;
  /** Returns why the last attempt for this image produced no raw image, or undefined if no attempt has failed. */
  findObstacle(ref: ImageRef): RawImageObstacle | undefined;
  /**
   * Deletes raw images until an image of this size and owner fits in the cache. The deleted raw images are rebuilt when
   * space becomes available. Nothing is deleted if the image would still not fit. Resolves to an upper bound on the
   * bytes that remain evictable.
   */
  makeSpace(imageBytes: number, ownership: Ownership): Promise<number>;
  /**
   * Registers the callback that frees space for an operator's raw image when evicting tenant raw images is not enough.
   */
  onNoSpace(evict: EvictImages): void;
}
