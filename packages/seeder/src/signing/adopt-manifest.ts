/**
 * Finds manifests that any seeder has already signed for an image, and adopts one by signing it with this seeder's key.
 */
import { chunkNeeds, isOfImage, minus, plainBytesOf, signImageRecord } from '@quarry/content';
import type { DedupScope, ImageKey, ImageRecord, Manifest, PackDescriptor, PackId } from '@quarry/content';
import {
  addPacks,
  fillFromSwarm,
  matchesManifest,
  getDescriptors,
  usableRecords,
  type DescribedManifest,
} from '@quarry/download';
import { isAllPresent, restoreSharedPacks, nextPublishTime } from '@quarry/image';
import { errorCode, type Abortable } from '@quarry/runtime';
import { manifestParts } from './manifest-parts.ts';
import type { AdoptDeps } from './signing-port.ts';
import { createWaitBudget, unlessNoSource, withinBudget, type PacedOptions, type WaitBudget } from './wait-budget.ts';

/** The fields that the record of an image or raw image must match. */
export type WantedImage = Pick<ImageRecord, 'ref' | 'imageBytes' | 'hash' | 'dedupScope'>;

/** Maximum number of manifests tried per image. */
const MAX_MANIFESTS = 3;

/**
 * Yields the signed manifests of an image, first from this seeder's catalog and then from the cluster. A host can still
 * have a manifest that this seeder signed before losing its cache. Each manifest's descriptors are cached, and its
 * packs are protected from eviction until the next manifest is requested.
 */
export async function* signedManifests(
  deps: AdoptDeps,
  image: WantedImage,
  { signal }: Abortable,
): AsyncGenerator<Manifest, void, undefined> {
  const { cache, catalog, swarm, trust, logger } = deps;
  const { ref, imageBytes, hash, dedupScope } = image;
  const searches = [
    () => catalog.findRecords(ref, { signal }),
    async () =>
      (await deps.hasPeers({ signal })) ? swarm.findRecords(ref, { imageBytes, hash, dedupScope, signal }) : [],
  ];
  const tried = new Set<string>();
  for (const search of searches) {
    for (const record of usableRecords(await search(), trust, image)) {
      const isNew = !tried.has(record.manifest) && tried.size < MAX_MANIFESTS;
      if (!isNew || record.dedupScope !== dedupScope || !isOfImage(image)(record)) continue;
      const manifest =
        (await catalog.findManifest(record.manifest, { signal })) ??
        (await swarm.findManifest(record.manifest, { signal }));
      if (!manifest || !matchesManifest(record, manifest)) continue;
      tried.add(record.manifest);
      const reference = cache.reference(manifest.packs);
      try {
        for await (const { descriptors } of describedParts(deps, manifest, { signal }))
          await addPacks(deps, descriptors.values(), { signal });
        yield manifest;
      } catch (error) {
        if (errorCode(error) !== 'IMAGE_UNKNOWN_LAYOUT') throw error;
        logger.info('skipping a signed manifest: no host has all of its packs', { image: ref, manifest: manifest.id });
      } finally {
        reference.release();
      }
    }
  }
}

/**
 * Yields each of the `manifestParts` with its descriptors.
 * @throws ImageError IMAGE_UNKNOWN_LAYOUT
 */
export async function* describedParts(
  deps: AdoptDeps,
  whole: Manifest,
  { signal }: Abortable,
): AsyncGenerator<DescribedManifest, void, undefined> {
  for (const manifest of manifestParts(whole))
    yield { manifest, descriptors: await getDescriptors(deps, manifest, { searchMs: 0, signal }) };
}

/** Returns the total size of the manifest's chunks that are missing from this seeder's cache. */
export async function countMissingBytes(deps: AdoptDeps, whole: Manifest, options: Abortable): Promise<number> {
  let bytes = 0;
  for await (const { manifest, descriptors } of describedParts(deps, whole, options)) {
    const descriptorOf = (pack: PackId): PackDescriptor => descriptors.get(pack) as PackDescriptor;
    for (const [pack, needed] of chunkNeeds(manifest, descriptorOf)) {
      const present = deps.cache.present(pack);
      bytes += plainBytesOf(descriptorOf(pack), present ? minus(needed, present) : needed);
    }
  }
  return bytes;
}

/**
 * Fetches the chunks of a signed manifest from other hosts. Resolves to false if the hosts are missing some chunks or
 * are too slow.
 */
export async function takeFromHosts(
  deps: AdoptDeps,
  { ref }: WantedImage,
  manifest: Manifest,
  { budget, ...options }: Pick<PacedOptions, 'signal' | 'onBytes'> & { readonly budget: WaitBudget },
): Promise<boolean> {
  if (isComplete(deps, manifest)) return true;
  try {
    for await (const part of describedParts(deps, manifest, options))
      await withinBudget(deps.clock, budget, options, (paced) =>
        unlessNoSource(paced, (sourced) => fillFromSwarm(deps, part, { ...paced, ...sourced, ref })),
      );
    return true;
  } catch (error) {
    options.signal.throwIfAborted();
    deps.logger.info('failed to fetch a signed image from other hosts', { image: ref, error });
    return false;
  }
}

export function isComplete({ cache }: Pick<AdoptDeps, 'cache'>, manifest: Manifest): boolean {
  return isAllPresent(cache, manifest, { from: 0, to: manifest.imageBytes });
}

/**
 * Signs a manifest whose descriptors are already cached. Any cached chunks are synced to disk before the record is
 * written.
 */
export async function signManifest(
  { cache, catalog, signer, clock }: AdoptDeps,
  { ref, imageBytes, hash, dedupScope }: WantedImage,
  manifest: Manifest,
  { signal }: Abortable,
): Promise<void> {
  await cache.sync();
  const publishedAtMs = await nextPublishTime(catalog, ref, clock);
  const record = await signImageRecord(
    { ref, imageBytes, hash, dedupScope, manifest: manifest.id, publishedAtMs },
    signer,
  );
  await catalog.putManifest(manifest, { signal });
  await catalog.putRecord(record, { signal });
  await restoreSharedPacks(cache, manifest);
}

/**
 * Adopts a raw image that a seeder has already signed. Resolves to undefined if the cluster does not have the raw
 * image, or is missing required chunks.
 */
export async function adoptRawImage(
  deps: AdoptDeps,
  rawImage: ImageKey & { readonly dedupScope: DedupScope },
  { signal, needsChunks }: Abortable & { readonly needsChunks: boolean },
): Promise<Manifest | undefined> {
  const budget = createWaitBudget(rawImage.dedupScope);
  for await (const manifest of signedManifests(deps, rawImage, { signal })) {
    if (needsChunks && !(await takeFromHosts(deps, rawImage, manifest, { signal, budget, onBytes() {} }))) continue;
    await signManifest(deps, rawImage, manifest, { signal });
    return manifest;
  }
  return undefined;
}
