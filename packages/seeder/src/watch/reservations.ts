/** Reserves cache space for the images being signed, so that two of them never rely on the same free space. */
import type { OriginImage } from '@quarry/content';
import { createSemaphore } from '@quarry/runtime';
import { SeederError } from '../seeder-error.ts';
import type { Reservation, SigningDeps } from '../signing/signing-port.ts';
import { isPrivate } from '../watch-state.ts';
import type { Deliveries } from './deliveries.ts';

export interface SpaceDeps extends Pick<SigningDeps, 'cache' | 'rawImageBuilder'> {
  /** Bytes that the cache can accept without eviction. Negative if the cache is over its limit. */
  readonly freeBytes: () => Promise<number>;
}

/**
 * Fraction of the cache that community images must leave free for snapshots. Any user can create community images, and
 * they are protected from eviction, so they could otherwise fill the cache.
 */
const SNAPSHOT_FRACTION = 1 / 4;

/**
 * The returned function opens a reservation for one image. Dispose of the reservation when signing succeeds or fails.
 */
export function createReservations(
  deps: SpaceDeps,
  deliveries: Deliveries,
): (image: OriginImage, hasDownload?: () => boolean) => Reservation & Disposable {
  const reservations = new Set<{ bytes: number }>();
  const lock = createSemaphore(1);
  const reservedBytes = (): number => reservations.values().reduce((sum, { bytes }) => sum + bytes, 0);
  return (image, hasDownload) => {
    const reservation = { bytes: 0 };
    reservations.add(reservation);
    return {
      reserve: (bytes, { mayEvict }) =>
        lock.run(async () => {
          reservation.bytes = 0;
          if (bytes === 0) return;
          const neededBytes = reservedBytes() + bytes;
          await (mayEvict
            ? makeSpace(deps, deliveries, image, { neededBytes, hasDownload: hasDownload?.() === true })
            : requireFreeSpace(deps, neededBytes));
          reservation.bytes = bytes;
        }),
      shrink: (bytes) => void (reservation.bytes = Math.max(0, Math.min(reservation.bytes, bytes))),
      [Symbol.dispose]: () => void reservations.delete(reservation),
    };
  };
}

async function requireFreeSpace({ freeBytes }: SpaceDeps, neededBytes: number): Promise<void> {
  const missingBytes = neededBytes - (await freeBytes());
  const message = 'the cache is full, so the seeder will read the image only when a host is waiting for it';
  if (missingBytes > 0) throw new SeederError('SEEDER_NOT_NEEDED', message);
}

/** Evicts chunks until `neededBytes` fit. If that is impossible, rejects with SEEDER_NO_SPACE without evicting any. */
async function makeSpace(
  deps: SpaceDeps,
  deliveries: Deliveries,
  image: OriginImage,
  { neededBytes, hasDownload }: { readonly neededBytes: number; readonly hasDownload: boolean },
): Promise<void> {
  const isKept = !isPrivate(image);
  const reservedFraction = isKept && image.isOfUser ? SNAPSHOT_FRACTION : 0;
  if (reservedFraction === 0 && neededBytes <= (await deps.freeBytes())) return;
  if (await evictFor(deps, neededBytes, reservedFraction)) return;
  await deliveries.endFinished();
  const rawImageBytes = isKept ? ((await deps.rawImageBuilder?.makeSpace(neededBytes, image)) ?? 0) : 0;
  if (await evictFor(deps, neededBytes, reservedFraction)) return;
  const { missingBytes } = await measure(deps, neededBytes, reservedFraction);
  // Tenant data must never keep an operator image out of the cache, nor a background read an image that a download is
  // waiting for. The hosts whose deliveries are canceled read the rest of their images from the Glance store.
  const isOfOperator = isKept && !image.isOfUser;
  if (isOfOperator || hasDownload) deliveries.cancel(missingBytes, { isOnlyReplicas: !isOfOperator });
  if (await evictFor(deps, neededBytes, reservedFraction)) return;
  const message = 'the cache is too full or too small for the image. Raise cache.maxBytes, or free disk space';
  throw new SeederError('SEEDER_NO_SPACE', message, { details: { missingBytes: missingBytes - rawImageBytes } });
}

async function evictFor(deps: SpaceDeps, neededBytes: number, reservedFraction: number): Promise<boolean> {
  const { maxBytes, missingBytes } = await measure(deps, neededBytes, reservedFraction);
  return missingBytes <= 0 && (await deps.cache.evict(maxBytes - neededBytes)).keptBytes <= maxBytes - neededBytes;
}

/** Returns the maximum cache size, and the space that would still be missing after evicting everything possible. */
async function measure({ cache, freeBytes }: SpaceDeps, neededBytes: number, reservedFraction: number) {
  const { keptBytes, protectedBytes } = await cache.evict(Infinity); // evicts nothing, only reports usage
  const maxBytes = keptBytes + (await freeBytes());
  return { maxBytes, missingBytes: protectedBytes + neededBytes - maxBytes * (1 - reservedFraction) };
}
