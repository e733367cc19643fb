/** Makes room in the cache for the images that are being signed, so that two of them do not count on the same room. */
import type { OriginImage } from '@quarry/content';
import { createSemaphore } from '@quarry/runtime';
import { SeederError } from '../seeder-error.ts';
import type { Reservation, SigningDeps } from '../signing/signing-port.ts';
import { isPrivate } from '../watch-state.ts';
import type { Deliveries } from './deliveries.ts';

export interface SpaceDeps extends Pick<SigningDeps, 'cache' | 'rawImageMaker'> {
  /** Bytes that the cache can take without evicting anything. Negative if it is too large. */
  readonly freeBytes: () => Promise<number>;
}

/** Any user can create community images, and they are not evicted. So they leave this part of the cache to snapshots. */
const SNAPSHOT_PART = 1 / 4;

/** The result opens the reservation of one image. Dispose of that when the image is signed or has failed. */
export function createReservations(
  deps: SpaceDeps,
  deliveries: Deliveries,
): (image: OriginImage) => Reservation & Disposable {
  const reservations = new Set<{ bytes: number }>();
  const lock = createSemaphore(1);
  const reservedBytes = (): number => reservations.values().reduce((sum, { bytes }) => sum + bytes, 0);
  return (image) => {
    const reservation = { bytes: 0 };
    reservations.add(reservation);
    return {
      reserve: (bytes, { mayEvict }) =>
        lock.run(async () => {
          reservation.bytes = 0;
          if (bytes === 0) return;
          const neededBytes = reservedBytes() + bytes;
          await (mayEvict ? makeSpace(deps, deliveries, image, neededBytes) : requireFreeSpace(deps, neededBytes));
          reservation.bytes = bytes;
        }),
      shrink: (bytes) => void (reservation.bytes = Math.max(0, Math.min(reservation.bytes, bytes))),
      [Symbol.dispose]: () => void reservations.delete(reservation),
    };
  };
}

async function requireFreeSpace({ freeBytes }: SpaceDeps, neededBytes: number): Promise<void> {
  const missingBytes = neededBytes - (await freeBytes());
  const message = 'the cache is full, so the seeder reads it when a host waits for it';
  if (missingBytes > 0) throw new SeederError('SEEDER_NOT_NEEDED', message);
}

/** Evicts chunks until `neededBytes` fit. Rejects with SEEDER_NO_SPACE, and evicts none, if that is not possible. */
async function makeSpace(
  deps: SpaceDeps,
  deliveries: Deliveries,
  image: OriginImage,
  neededBytes: number,
): Promise<void> {
  const isKept = !isPrivate(image);
  const sparedPart = isKept && image.isOfUser ? SNAPSHOT_PART : 0;
  if (sparedPart === 0 && neededBytes <= (await deps.freeBytes())) return;
  if (await evictFor(deps, neededBytes, sparedPart)) return;
  await deliveries.endFinished();
  const rawImageBytes = isKept ? ((await deps.rawImageMaker?.makeSpace(neededBytes, image)) ?? 0) : 0;
  if (await evictFor(deps, neededBytes, sparedPart)) return;
  const { missingBytes } = await measure(deps, neededBytes, sparedPart);
  // No user may keep an image of the operator out. A host then reads the rest of its image from the store.
  if (isKept && !image.isOfUser && missingBytes <= deliveries.bytes()) deliveries.endAll();
  if (await evictFor(deps, neededBytes, sparedPart)) return;
  const message = 'the cache is too full or too small for it. Raise cache.maxBytes, or free disk space';
  throw new SeederError('SEEDER_NO_SPACE', message, { details: { missingBytes: missingBytes - rawImageBytes } });
}

async function evictFor(deps: SpaceDeps, neededBytes: number, sparedPart: number): Promise<boolean> {
  const { maxBytes, missingBytes } = await measure(deps, neededBytes, sparedPart);
  return missingBytes <= 0 && (await deps.cache.evict(maxBytes - neededBytes)).keptBytes <= maxBytes - neededBytes;
}

/** The size that the cache may have, and the room that would be missing after all possible evictions. */
async function measure({ cache, freeBytes }: SpaceDeps, neededBytes: number, sparedPart: number) {
  const { keptBytes, protectedBytes } = await cache.evict(Infinity); // evicts nothing
  const maxBytes = keptBytes + (await freeBytes());
  return { maxBytes, missingBytes: protectedBytes + neededBytes - maxBytes * (1 - sparedPart) };
}
