/**
 * Gets an offered manifest from its host, and checks all that can be checked without the chunks. A digest is not a
 * right: an offer may name only public packs that the seeder knows, and packs that were made for this image alone.
 */
import { chunkNeeds, countChunks, isOfImage, limits, publicDomain } from '@quarry/content';
import type { Domain, ImageKey, Manifest, PackDescriptor, PackId } from '@quarry/content';
import { addPacks, type DescribedManifest } from '@quarry/download';
import { withoutThoseInUse } from '@quarry/image';
import type { Abortable } from '@quarry/runtime';
import { SeederError } from '../seeder-error.ts';
import { manifestParts } from './manifest-parts.ts';
import type { AdoptDeps, Offer } from './signing-port.ts';
import type { PacedOptions } from './slack.ts';

type CheckDeps = Pick<AdoptDeps, 'store' | 'catalog' | 'swarm'>;

function badOffer(reason: string): SeederError {
  return new SeederError('SEEDER_BAD_OFFER', reason);
}

/**
 * `image` is what the origin states.
 * @throws SeederError SEEDER_BAD_OFFER, SEEDER_LATE_OFFER; the signal's reason
 */
export async function requestOffered(
  { swarm }: CheckDeps,
  { peer, record }: Offer,
  image: ImageKey & { readonly domain: Domain },
  { signal }: Abortable,
): Promise<Manifest> {
  const isSameImage = record.ref === image.ref && isOfImage(image)(record) && record.domain === image.domain;
  if (!isSameImage) throw badOffer('its size, hash or owner is not that in Glance');
  const manifest = await swarm.requestManifest(peer, record, { signal });
  signal.throwIfAborted();
  if (!manifest) throw new SeederError('SEEDER_LATE_OFFER', 'the host did not send its manifest');
  if (!isOfKey(manifest, image)) throw badOffer('its manifest is that of another image');
  return manifest;
}

/**
 * Checks the packs of an offered manifest, and stores their descriptors. After an error, some of them may be stored.
 * @throws SeederError SEEDER_BAD_OFFER, SEEDER_LATE_OFFER; ContentError CONTENT_MALFORMED; the signal's reason
 */
export async function addOfferedPacks(
  { store, catalog, swarm }: CheckDeps,
  { peer }: Offer,
  manifest: Manifest,
  { signal, onBytes }: Pick<PacedOptions, 'signal' | 'onBytes'>,
): Promise<void> {
  const ownPacks = new Set(manifest.packs.filter((pack) => store.access(pack)?.kind !== 'open'));
  if (ownPacks.size > maxOwnPacks(manifest)) throw badOffer('it names more new packs than the image can fill');
  const knownPacks = [...ownPacks].filter((pack) => store.access(pack) !== undefined);
  const unusedPacks = await withoutThoseInUse(catalog, knownPacks, { signal });
  if (unusedPacks.length < knownPacks.length) throw badOffer('it names a pack of another private image');

  for (const part of manifestParts(manifest)) {
    const descriptors = new Map<PackId, PackDescriptor>();
    for (const pack of part.packs) {
      const descriptor = ownPacks.has(pack)
        ? await swarm.requestDescriptor(peer, pack, { secret: manifest.secrets.get(pack), signal })
        : await store.findPack(pack, { signal });
      signal.throwIfAborted();
      if (!descriptor) throw new SeederError('SEEDER_LATE_OFFER', `the host did not send pack ${pack}`);
      if (ownPacks.has(pack)) onBytes(descriptor.digests.length);
      descriptors.set(pack, descriptor);
    }
    checkOwnPacks({ manifest: part, descriptors }, ownPacks);
    await addPacks({ store }, descriptors.values(), { signal });
  }
}

/** The readers of the image can read all of each new pack, so it must contain nothing else. */
function checkOwnPacks({ manifest, descriptors }: DescribedManifest, ownPacks: ReadonlySet<PackId>): void {
  const descriptorOf = (pack: PackId): PackDescriptor => descriptors.get(pack) as PackDescriptor;
  for (const [pack, used] of chunkNeeds(manifest, descriptorOf)) {
    if (!ownPacks.has(pack)) continue;
    const { domain, chunkCount } = descriptorOf(pack);
    if (domain === publicDomain && manifest.domain !== publicDomain)
      throw badOffer(`it names the public pack ${pack}, which belongs to no image of this seeder`);
    if (countChunks(used) < chunkCount) throw badOffer(`pack ${pack} has chunks that are not in the image`);
  }
}

function isOfKey({ imageBytes, hash }: Manifest, key: ImageKey): boolean {
  return imageBytes === key.imageBytes && hash?.algorithm === key.hash.algorithm && hash.value === key.hash.value;
}

/** An ingest fills each pack before it begins the next one. */
function maxOwnPacks({ imageBytes, cutter }: Manifest): number {
  return Math.ceil(imageBytes / cutter.minBytes / limits.maxChunksPerPack) + 1;
}
