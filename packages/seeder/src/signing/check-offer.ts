/**
 * Gets an offered manifest from its host, and checks all that can be checked without the chunks. A digest is not a
 * right: a signed manifest names only public packs that the seeder knows, and packs that were made for this image alone.
 */
import {
  asImage,
  chooseChunker,
  chunkNeeds,
  countChunks,
  decodeManifest,
  encodeManifest,
  fixed64k,
  isRawImage,
  isOfImage,
  limits,
  publicScope,
} from '@quarry/content';
import type { DedupScope, ImageKey, Manifest, PackDescriptor, PackId } from '@quarry/content';
import { addPacks, type DescribedManifest } from '@quarry/download';
import { withoutThoseInUse } from '@quarry/image';
import type { Abortable } from '@quarry/runtime';
import { SeederError } from '../seeder-error.ts';
import { manifestParts } from './manifest-parts.ts';
import type { AdoptDeps, Offer } from './signing-port.ts';
import type { PacedOptions } from './slack.ts';

type CheckDeps = Pick<AdoptDeps, 'cache' | 'catalog' | 'swarm'>;

function badOffer(reason: string): SeederError {
  return new SeederError('SEEDER_BAD_OFFER', reason);
}

/**
 * `image` is what the origin states. If its format is raw, its raw image has the same bytes, and is an offer too.
 * @throws SeederError SEEDER_BAD_OFFER, SEEDER_OFFER_TIMEOUT; the signal's reason
 */
export async function requestOffered(
  { swarm }: CheckDeps,
  { peer, record }: Offer,
  image: ImageKey & { readonly dedupScope: DedupScope },
  { signal }: Abortable,
): Promise<Manifest> {
  const isSameImage =
    asImage(record).ref === image.ref && isOfImage(image)(record) && record.dedupScope === image.dedupScope;
  if (!isSameImage) throw badOffer('its size, hash or owner is not that in Glance');
  const sent = await swarm.requestManifest(peer, record, { signal });
  signal.throwIfAborted();
  if (!sent) throw new SeederError('SEEDER_OFFER_TIMEOUT', 'the host did not send its manifest');
  const manifest = isRawImage(record.ref) ? decodeManifest(encodeManifest({ ...sent, hash: image.hash })) : sent;
  if (!isOfKey(manifest, image)) throw badOffer('its manifest is that of another image');
  return manifest;
}

/**
 * Checks the packs of an offered manifest, and caches their descriptors. Resolves to false if it names public packs of
 * other images that the seeder does not know. Some descriptors may be cached then, and after an error.
 * @throws SeederError SEEDER_BAD_OFFER, SEEDER_OFFER_TIMEOUT; ContentError CONTENT_MALFORMED; the signal's reason
 */
export async function addOfferedPacks(
  { cache, catalog, swarm }: CheckDeps,
  { peer }: Offer,
  manifest: Manifest,
  { signal, onBytes }: Pick<PacedOptions, 'signal' | 'onBytes'>,
): Promise<boolean> {
  const ownPacks = new Set(manifest.packs.filter((pack) => cache.access(pack)?.kind !== 'open'));
  if (manifest.secrets.size > maxOwnPacks(manifest)) throw badOffer('it names more new packs than the image can fill');
  const knownPacks = [...ownPacks].filter((pack) => cache.access(pack) !== undefined);
  const unusedPacks = await withoutThoseInUse(catalog, knownPacks, { signal });
  if (unusedPacks.length < knownPacks.length) throw badOffer('it names a pack of another private image');
  const isPublic = manifest.dedupScope === publicScope;
  if (!isPublic && ownPacks.values().some((pack) => !manifest.secrets.has(pack))) return false;
  if (ownPacks.size > maxOwnPacks(manifest)) return false;

  for (const part of manifestParts(manifest)) {
    const descriptors = new Map<PackId, PackDescriptor>();
    for (const pack of part.packs) {
      const descriptor = ownPacks.has(pack)
        ? await swarm.requestDescriptor(peer, pack, { secret: manifest.secrets.get(pack), signal })
        : await cache.findPack(pack, { signal });
      signal.throwIfAborted();
      if (!descriptor) throw new SeederError('SEEDER_OFFER_TIMEOUT', `the host did not send pack ${pack}`);
      if (ownPacks.has(pack)) onBytes(descriptor.digests.length);
      descriptors.set(pack, descriptor);
    }
    const oversized = findOversizedPack({ manifest: part, descriptors }, ownPacks);
    if (oversized && isPublic) return false;
    if (oversized) throw badOffer(`pack ${oversized} has chunks that are not in the image`);
    await addPacks({ cache }, descriptors.values(), { signal });
  }
  return true;
}

/**
 * An image with another chunker would share no chunks with its snapshots. `head` has its first bytes.
 * @throws SeederError SEEDER_BAD_OFFER
 */
export function checkChunker({ record }: Offer, { chunker, imageBytes }: Manifest, head: Uint8Array): void {
  // A host may have cut an upload before it knew the size.
  const ofImage = [imageBytes, limits.maxImageBytes].map((size) => chooseChunker(head, size));
  const possible = isRawImage(record.ref) ? [fixed64k] : ofImage;
  if (!possible.some(({ name }) => name === chunker.name)) throw badOffer(`Quarry never cuts it with ${chunker.name}`);
}

/** The readers of the image can read all of each new pack, so it must contain nothing else. */
function findOversizedPack(
  { manifest, descriptors }: DescribedManifest,
  ownPacks: ReadonlySet<PackId>,
): PackId | undefined {
  const descriptorOf = (pack: PackId): PackDescriptor => descriptors.get(pack) as PackDescriptor;
  for (const [pack, used] of chunkNeeds(manifest, descriptorOf)) {
    if (!ownPacks.has(pack)) continue;
    const { dedupScope, chunkCount } = descriptorOf(pack);
    if (dedupScope !== manifest.dedupScope) throw badOffer(`pack ${pack} has another owner than the image`);
    if (countChunks(used) < chunkCount) return pack;
  }
  return undefined;
}

function isOfKey({ imageBytes, hash }: Manifest, key: ImageKey): boolean {
  return imageBytes === key.imageBytes && hash?.algorithm === key.hash.algorithm && hash.value === key.hash.value;
}

/** An ingest fills each pack before it begins the next one. */
function maxOwnPacks({ imageBytes, chunker }: Manifest): number {
  return Math.ceil(imageBytes / chunker.minBytes / limits.maxChunksPerPack) + 1;
}
