import { asImage, imageKeyOf } from '@quarry/content';
import type { ImageRecord } from '@quarry/content';
import { findRawImage } from '@quarry/download';
import type { FoundManifest } from '@quarry/download';
import type { Abortable } from '@quarry/runtime';
import type { OffersDeps } from './offers.ts';

/** Time for which a seeder may make no progress. */
const STALL_MS = 30_000;

/**
 * Finds the raw image that a seeder of this cluster has signed, and waits for the seeder if there is none yet. `record`
 * is that of the image or of its raw image, and need not be trusted. This host reads nothing from Glance.
 * Undefined: the image has no raw image, or it is private and this host cannot prove that it has the signed content.
 * @throws SwarmError SWARM_NOT_SIGNED, and as `Network.call`; the signal's reason
 */
export async function findSignedRawImage(
  deps: OffersDeps,
  record: ImageRecord,
  { signal }: Abortable,
): Promise<FoundManifest | undefined> {
  const { swarm } = deps;
  const key = imageKeyOf(asImage(record));
  if (!key) return undefined;
  const find = () => findRawImage(deps, { ...key, dedupScope: undefined }, { searchMs: 0, signal });
  const found = await find();
  if (found) return found;
  await swarm.awaitSignature(key, { stallMs: STALL_MS, awaitsRawImage: true, signal });
  // No caller's token is at hand, so only the proof of the content gets the secret of a private image.
  for (const seeder of swarm.seedersFor(key.ref)) {
    const { state } = await swarm.askSeeder(seeder, { kind: 'follow', key, offer: record }, { signal });
    if (state === 'signed') break;
  }
  return await find();
}
