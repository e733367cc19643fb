/** Makes room in the store for the images that are being signed, so that two of them do not count on the same room. */
import type { OriginImage } from '@quarry/content';
import { createSemaphore } from '@quarry/runtime';
import { SeederError } from '../seeder-error.ts';
import type { SigningDeps } from '../signing/signing-port.ts';

type RoomDeps = Pick<SigningDeps, 'store' | 'viewMaker'> & { readonly storeMaxBytes: number };

/** The room for one image. Dispose of it when the image is signed or has failed. */
interface RoomClaim extends Disposable {
  /** Replaces the claim by one of this size. Rejects with SEEDER_NO_ROOM if too little can be evicted. */
  readonly reserve: (bytes: number) => Promise<void>;
  /** Reports bytes that have arrived. The store counts them from now on. */
  readonly use: (bytes: number) => void;
}

export function createRoomClaims(deps: RoomDeps): (image: OriginImage) => RoomClaim {
  const claims = new Set<{ bytes: number }>();
  const inTurn = createSemaphore(1);
  return (image) => {
    const claim = { bytes: 0 };
    claims.add(claim);
    return {
      reserve: (bytes) =>
        inTurn.run(async () => {
          claim.bytes = 0;
          const claimedBytes = claims.values().reduce((sum, other) => sum + other.bytes, 0);
          await makeRoom(deps, image, claimedBytes + bytes);
          claim.bytes = bytes;
        }),
      use: (bytes) => void (claim.bytes = Math.max(0, claim.bytes - bytes)),
      [Symbol.dispose]: () => void claims.delete(claim),
    };
  };
}

/** Evicts data until `neededBytes` fit. Rejects with SEEDER_NO_ROOM if too little can be evicted. */
async function makeRoom(deps: RoomDeps, image: OriginImage, neededBytes: number): Promise<void> {
  const { store, storeMaxBytes: maxBytes } = deps;
  const viewBytes = (await deps.viewMaker?.giveWay(neededBytes, image)) ?? 0;
  if (store.usage().storedBytes + neededBytes <= maxBytes) return;
  const { heldBytes } = await store.evict(Infinity); // evicts nothing, and tells what has to stay
  if (heldBytes + neededBytes <= maxBytes) {
    const { keptBytes } = await store.evict(maxBytes - neededBytes);
    if (keptBytes + neededBytes <= maxBytes) return;
  }
  const message = 'the store is full of images that this seeder serves. Raise store.maxBytes';
  const missingBytes = heldBytes - viewBytes + neededBytes - maxBytes;
  throw new SeederError('SEEDER_NO_ROOM', message, {
    details: { image: image.ref, heldBytes, maxBytes, missingBytes },
  });
}
