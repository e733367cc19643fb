/**
 * Keeps a seeder from bringing back the images that an operator has purged. Such an image is skipped until a request
 * that satisfies `mayRestore` arrives. Images that are created after the purge are not affected.
 */
import type { SignRequest } from '@quarry/download';
import { isPrivate, type Purge, type WatchedImage } from './watch-state.ts';

/** Returns the latest purge of the image that was issued at or after `sinceMs`. */
export type FindPurge = (image: Pick<WatchedImage, 'ref' | 'dedupScope'>, sinceMs: number) => Purge | undefined;

/** The state of a purged image. */
export const PURGED = {
  stage: 'skipped',
  reason: 'an operator has purged the image from the cluster',
  problem: undefined,
  seeded: undefined,
  isRequested: false,
  isTaken: false,
  isAwaited: false,
  needsBackgroundRead: false,
  attempts: 0,
  notBeforeMs: 0,
} as const;

/** Glance rounds its timestamps down to seconds. */
const RESOLUTION_MS = 1000;

/** Returns the time by which the image certainly existed, or Infinity if the origin does not report it. */
export function createdByMs({ createdAtMs = Infinity }: Pick<WatchedImage, 'createdAtMs'>): number {
  return createdAtMs + RESOLUTION_MS;
}

export function isPurged(image: Pick<WatchedImage, 'purge' | 'isRequested'> | undefined): boolean {
  return image?.purge !== undefined && image.isRequested !== true;
}

/** Whether the request makes the seeder sign a purged image again. */
export function mayRestore(
  { kind, isPrefetch = false }: Pick<SignRequest, 'kind' | 'isPrefetch'>,
  image: Pick<WatchedImage, 'dedupScope'>,
  { isNamed }: Purge,
): boolean {
  // A guest on a lazy file has no other source, whereas a tenant's image is never restored for a pin.
  if (kind === 'refill') return !isPrefetch || !isPrivate(image);
  // Only an operator restores an erased image, which Nova reads from Glance. Other images return for any download, so
  // that the store does not send them repeatedly.
  return kind === 'await' && (isPrefetch || !(isNamed && isPrivate(image)));
}
