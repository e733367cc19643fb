import type { ImageRef, Manifest, OriginImage, PackReference, SeederObstacle } from '@quarry/content';
import type { AbortOptions } from '@quarry/runtime';
import type { Ownership } from './decide-shares.ts';
import type { EvictImages } from './raw-image-space.ts';

/** Hosts get the reason, so it has nothing from the content of the image. */
export interface RawImageObstacle {
  readonly reason: string;
  readonly obstacle?: SeederObstacle;
}

export interface RawImageMaker {
  /**
   * Keeps a raw image of a seeded image until the reference is released. A missing raw image is made as soon as a call
   * gives `image`, which has the declared format and the owner. Until then, a community image counts as the operator's.
   */
  keep(ref: ImageRef, manifest: Manifest, image: OriginImage | undefined): PackReference;
  /**
   * Begins to make the raw image of a signed image, unless it has one or was refused. The record and the manifest of
   * that raw image stay, and its chunks can be evicted. `mayFetch`: chunks that the cache lacks may come from hosts.
   */
  make(image: OriginImage, options: { readonly mayFetch: boolean }): Promise<void>;
  /** Whether the first attempt for this image has not ended, and reads chunks that only hosts have. */
  needsHosts(ref: ImageRef): boolean;
  /** Resolves when the current attempt for this image has ended. */
  attempted(ref: ImageRef): Promise<void>;
  /**
   * Call it before an image is cut. It waits until the base image has its raw image (see `waitsFor`). A snapshot that
   * is cut earlier shares no chunk with a compressed base image, so each host would get all of it from the seeder.
   * Rejects only with the signal's reason.
   */
  awaitBaseImage(image: OriginImage, options: AbortOptions): Promise<void>;
  /** Whether an attempt to make the raw image of this image is queued or runs. False while it waits for a retry. */
  isMaking(ref: ImageRef): boolean;
  /** Why the last attempt for this image has made no raw image. Undefined if none has failed. */
  findObstacle(ref: ImageRef): RawImageObstacle | undefined;
  /**
   * Deletes raw images until an image of this size and owner fits into the cache. They are made again when there is
   * room. If the image would not fit without them, they stay. Resolves to an upper bound of the bytes that could still
   * be evicted.
   */
  makeSpace(imageBytes: number, ownership: Ownership): Promise<number>;
  /** Sets the function that makes room for a raw image of the operator if evicting those of users frees too little. */
  onNoSpace(evict: EvictImages): void;
}
