/** Makes room in the store for the images that are being signed, so that two of them do not count on the same room. */
import type { OriginImage } from '@quarry/content';
import { createSemaphore } from '@quarry/runtime';
import { SeederError } from '../seeder-error.ts';
import type { SigningDeps } from '../signing/signing-port.ts';

type RoomDeps = Pick<SigningDeps, 'store' | 'viewMaker'> & { readonly storeMaxBytes: number };

/** The room for one image. Dispose of it when the image is signed or has failed. */
interface Reservation extends Disposable {
  /** Replaces the reservation by one of this size. Rejects with SEEDER_NO_ROOM if too little can be evicted. */
  readonly reserve: (bytes: number) => Promise<void>;
  /** Reports bytes that have arrived. The store counts them from now on. */
  readonly use: (bytes: number) => void;
}

export function createReservations(deps: RoomDeps): (image: OriginImage) => Reservation {
  const reservations = new Set<{ bytes: number }>();
  const lock = createSemaphore(1);
  return (image) => {
    const reservation = { bytes: 0 };
    reservations.add(reservation);
    return {
      reserve: (bytes) =>
        lock.run(async () => {
          reservation.bytes = 0;
          const reservedBytes = reservations.values().reduce((sum, other) => sum + other.bytes, 0);
          await makeRoom(deps, image, reservedBytes + bytes);
          reservation.bytes = bytes;
        }),
      use: (bytes) => void (reservation.bytes = Math.max(0, reservation.bytes - bytes)),
      [Symbol.dispose]: () => void reservations.delete(reservation),
    };
  };
}

/** Evicts data until `neededBytes` fit. Rejects with SEEDER_NO_ROOM if too little can be evicted. */
async function makeRoom(deps: RoomDeps, image: OriginImage, neededBytes: number): Promise<void> {
  const { store, storeMaxBytes: maxBytes } = deps;
  const viewBytes = (await deps.viewMaker?.giveWay(neededBytes, image)) ?? 0;
  if (store.usage().storedBytes + neededBytes <= maxBytes) return;
  const { protectedBytes } = await store.evict(Infinity); // evicts nothing, and tells what has to stay
  if (protectedBytes + neededBytes <= maxBytes) {
    const { keptBytes } = await store.evict(maxBytes - neededBytes);
    if (keptBytes + neededBytes <= maxBytes) return;
  }
  const message = 'the store is full of images that this seeder serves. Raise store.maxBytes';
  const missingBytes = protectedBytes - viewBytes + neededBytes - maxBytes;
  throw new SeederError('SEEDER_NO_ROOM', message, {
    details: { image: image.ref, protectedBytes, maxBytes, missingBytes },
  });
}
