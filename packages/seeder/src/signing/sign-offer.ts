/** Verifies a host's offer. The chunks come from hosts and the cache, so the image is never read from Glance. */
import { imageKeyOf, isEmpty, limits } from '@quarry/content';
import type { ImageHash, Manifest, PackId } from '@quarry/content';
import { fillFromSwarm } from '@quarry/download';
import { createImageHasher, ImageError, filterUnusedPacks } from '@quarry/image';
import { countMissingBytes, describedParts, signManifest } from './adopt-manifest.ts';
import { addOfferedPacks, checkChunker, requestOffered } from './check-offer.ts';
import { rechunkOffer } from './rechunk-offer.ts';
import { hashManifest } from './hash-manifest.ts';
import { createHostFetch } from './host-reads.ts';
import { createChunkLocator } from './locate-chunks.ts';
import { tryReserve, usingSpace } from './reserve-space.ts';
import type { Job, Offer, SignedImage, SigningDeps } from './signing-port.ts';
import { withinBudget } from './wait-budget.ts';

/**
 * Hashes the offered chunks, and signs the manifest if the result matches the origin's hash. On error, any packs added
 * by the offer are deleted. Resolves to undefined if the image has no hash. See also `rechunkOffer`.
 * @throws SeederError SEEDER_BAD_OFFER, SEEDER_OFFER_TIMEOUT, SEEDER_NO_SPACE; ImageError; the errors of `confirm`; the
 *   signal's reason
 */
export async function signOffer(deps: SigningDeps, job: Job, offer: Offer): Promise<SignedImage | undefined> {
  const { cache, catalog, clock } = deps;
  const { image, budget } = job;
  const key = imageKeyOf(image);
  if (!key) return undefined;
  const wanted = { ...key, dedupScope: image.dedupScope };
  const manifest = await withinBudget(clock, budget, job, (paced) => requestOffered(deps, offer, wanted, paced));
  const newPacks = manifest.packs.filter((pack) => cache.access(pack) === undefined);
  const reference = cache.reference(manifest.packs);
  const removeNewPacks = async (): Promise<void> => {
    reference.release();
    await cache.evict(0, { only: new Set(await filterUnusedPacks(catalog, newPacks)) });
  };
  try {
    if (!(await withinBudget(clock, budget, job, (paced) => addOfferedPacks(deps, offer, manifest, paced)))) {
      await removeNewPacks();
      return await rechunkOffer(deps, job, offer, manifest);
    }
    const newBytes = await countMissingBytes(deps, manifest, job);
    job.progress.leftBytes = newBytes + image.imageBytes;
    const freshPacks = findEmptyPacks(deps, manifest);
    await cacheIfFitting(deps, job, manifest, newBytes);
    const head = new Uint8Array(Math.min(manifest.imageBytes, limits.chunkerHeadBytes));
    await compareHash(deps, job, manifest, { expected: key.hash, freshPacks, head });
    checkChunker(offer, manifest, head);
    await job.confirm?.();
    await signManifest(deps, image, manifest, job);
    return { manifest, method: 'offered', newBytes };
  } catch (error) {
    if (!job.signal.aborted) await removeNewPacks();
    throw error;
  } finally {
    reference.release();
  }
}

/**
 * Caches the offered chunks if they fit. Transferring into the cache is faster than transferring into memory, and makes
 * the seeder an additional source.
 */
async function cacheIfFitting(deps: SigningDeps, job: Job, manifest: Manifest, newBytes: number): Promise<void> {
  if (job.demand() === 'kept') await job.space?.reserve(newBytes, { mayEvict: true });
  else if (!(await tryReserve(job.space, newBytes))) return;
  const filling = usingSpace(job, newBytes);
  const { ref } = job.image;
  for await (const part of describedParts(deps, manifest, job))
    await withinBudget(deps.clock, job.budget, filling, (paced) => fillFromSwarm(deps, part, { ...paced, ref }));
}

function findEmptyPacks({ cache }: SigningDeps, { packs }: Manifest): ReadonlySet<PackId> {
  const hasNoChunk = (pack: PackId): boolean => {
    const present = cache.present(pack);
    return present !== undefined && isEmpty(present);
  };
  return new Set(packs.filter(hasNoChunk));
}

interface Comparison {
  readonly expected: ImageHash;
  /** Packs whose chunks were all just verified on receipt, so `hashManifest` does not verify them again. */
  readonly freshPacks: ReadonlySet<PackId>;
  readonly head: Uint8Array;
}

/** @throws ImageError IMAGE_HASH_MISMATCH; the errors of `hashManifest` */
async function compareHash(
  deps: SigningDeps,
  job: Job,
  manifest: Manifest,
  { expected, freshPacks, head }: Comparison,
): Promise<void> {
  const { cache, logger, compute } = deps;
  const { signal, onBytes, budget } = job;
  const { algorithm } = expected;
  const fetchAbsent = createHostFetch(deps, { signal, onBytes, budget, awaitsSource: true });
  job.space?.shrink(0);
  const hasher = createImageHasher(algorithm, manifest.imageBytes);
  const chunkFiles = hasher.isThreaded ? cache.chunkFiles : undefined;
  const pool = compute.blocks.openPool();
  const locator = createChunkLocator({ cache, chunkFiles, pool, fetchAbsent }, { signal });
  const { value } = await hashManifest({ cache, logger, locator, hasher }, manifest, {
    freshPacks,
    head,
    onBytes,
    signal,
  });
  if (value === expected.value) return;
  const message = `manifest ${manifest.id} has ${algorithm} hash ${value}, expected ${expected.value}`;
  const details = { manifest: manifest.id, algorithm, expected: expected.value, actual: value };
  throw new ImageError('IMAGE_HASH_MISMATCH', message, { details });
}
