import { asImage, imageKeyOf } from '@quarry/content';
import type { ImageRecord } from '@quarry/content';
import { findRawImage } from '@quarry/download';
import type { FoundManifest } from '@quarry/download';
import type { Abortable } from '@quarry/runtime';
import type { OffersDeps } from './offers.ts';

/** Timeout for a seeder that makes no progress. */
const STALL_MS = 30_000;

/**
 * Finds the raw image signed by one of this cluster's seeders, and waits for a seeder to sign it if necessary. `record`
 * can belong to the image or to its raw image, and does not have to be trusted. This host reads nothing from Glance.
 *
 * Resolves to undefined if the image has no raw image, or if it is private and this host cannot prove that it has the
 * signed content.
 * @throws SwarmError SWARM_NOT_SIGNED, the errors of `Network.call`, or the signal's reason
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
  // No caller token is available here, so the only way to obtain a private image's secret is to prove possession of its
  // content.
  for (const seeder of swarm.seedersFor(key.ref)) {
    const { state } = await swarm.askSeeder(seeder, { kind: 'follow', key, offer: record }, { signal });
    if (state === 'signed') break;
  }
  return await find();
}
