/**
 * Fetches an offered manifest from its host, and validates everything that can be checked without the chunks. Knowing a
 * digest does not grant access to the data, so a signed manifest can reference only public packs that the seeder
 * already knows, packs created exclusively for this image, and packs of one signed private base image. The offer must
 * contain the secret of each private pack, which proves that its host can already read them.
 */
import {
  asImage,
  chooseChunker,
  chunkNeeds,
  countChunks,
  decodeManifest,
  digestEquals,
  encodeManifest,
  fixed64k,
  isRawImage,
  isOfImage,
  limits,
  ownPacksOf,
  publicScope,
} from '@quarry/content';
import type { DedupScope, ImageKey, Manifest, PackDescriptor, PackId, PrivateBase } from '@quarry/content';
import { addPacks, borrowsPacks, findPrivateBase, type DescribedManifest } from '@quarry/download';
import { filterUnusedPacks } from '@quarry/image';
import type { Abortable } from '@quarry/runtime';
import { SeederError } from '../seeder-error.ts';
import { manifestParts } from './manifest-parts.ts';
import type { AdoptDeps, Offer } from './signing-port.ts';
import type { PacedOptions } from './wait-budget.ts';

type CheckDeps = Pick<AdoptDeps, 'cache' | 'catalog' | 'swarm' | 'trust' | 'clock' | 'random' | 'logger'>;

function badOffer(reason: string): SeederError {
  return new SeederError('SEEDER_BAD_OFFER', reason);
}

/**
 * Fetches the offered manifest and checks it against `image`, the metadata from the origin. A raw-format image has the
 * same bytes as its raw image, so the raw image's record is also accepted as an offer.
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
  if (!isSameImage) throw badOffer('the offered size, hash or owner does not match Glance');
  const sent = await swarm.requestManifest(peer, record, { signal });
  signal.throwIfAborted();
  if (!sent) throw new SeederError('SEEDER_OFFER_TIMEOUT', 'the host did not send its manifest');
  const manifest = isRawImage(record.ref) ? decodeManifest(encodeManifest({ ...sent, hash: image.hash })) : sent;
  if (!isOfKey(manifest, image)) throw badOffer('the offered manifest belongs to a different image');
  return manifest;
}

/**
 * Validates the packs of an offered manifest and caches their descriptors. Resolves to false if the manifest references
 * public packs that belong to other images and are unknown to the seeder, or borrows packs that no signed base image
 * owns. Some descriptors may remain cached after a false result or an error.
 * @throws SeederError SEEDER_BAD_OFFER, SEEDER_OFFER_TIMEOUT; ContentError CONTENT_MALFORMED; the signal's reason
 */
export async function addOfferedPacks(
  deps: CheckDeps,
  { peer }: Offer,
  manifest: Manifest,
  { signal, onBytes }: Pick<PacedOptions, 'signal' | 'onBytes'>,
): Promise<boolean> {
  const { cache, catalog, swarm } = deps;
  const { privateBase } = manifest;
  const isBorrowed = (pack: PackId): boolean => privateBase?.packs.has(pack) === true;
  const ownPacks = new Set(manifest.packs.filter((pack) => cache.access(pack)?.kind !== 'open' && !isBorrowed(pack)));
  if (ownPacksOf(manifest).length > maxOwnPacks(manifest))
    throw badOffer('the offer references more new packs than the image can fill');
  const knownPacks = [...ownPacks].filter((pack) => cache.access(pack) !== undefined);
  const unusedPacks = await filterUnusedPacks(catalog, knownPacks, { signal });
  if (unusedPacks.length < knownPacks.length) throw badOffer('the offer references a pack of another private image');
  const isPublic = manifest.dedupScope === publicScope;
  if (!isPublic && ownPacks.values().some((pack) => !manifest.secrets.has(pack))) return false;
  if (ownPacks.size > maxOwnPacks(manifest)) return false;
  if (privateBase && !(await ownsBorrowedPacks(deps, privateBase, { signal }))) return false;

  for (const part of manifestParts(manifest)) {
    const descriptors = new Map<PackId, PackDescriptor>();
    for (const pack of part.packs) {
      const secret = manifest.secrets.get(pack);
      let descriptor = ownPacks.has(pack) ? undefined : await cache.findPack(pack, { signal });
      if (ownPacks.has(pack) || isBorrowed(pack))
        descriptor ??= await swarm.requestDescriptor(peer, pack, { secret, signal });
      signal.throwIfAborted();
      if (!descriptor) throw new SeederError('SEEDER_OFFER_TIMEOUT', `the host did not send pack ${pack}`);
      if (ownPacks.has(pack)) onBytes(descriptor.digests.length);
      descriptors.set(pack, descriptor);
    }
    const oversized = findOversizedPack({ manifest: part, descriptors }, ownPacks);
    if (oversized && isPublic) return false;
    if (oversized) throw badOffer(`pack ${oversized} contains chunks that are not part of the image`);
    await addPacks({ cache }, descriptors.values(), { signal });
  }
  return true;
}

/**
 * Whether the base image is still signed and owns all packs that the offer borrows, and the offer has its key. A base
 * image that borrows, or might, is refused, because its key would lead to yet another image. A negative result does not
 * make the offer invalid, because the base image may have been deleted or signed again since the upload.
 */
async function ownsBorrowedPacks(deps: CheckDeps, { key, packs }: PrivateBase, options: Abortable): Promise<boolean> {
  // The offered secret is untrusted, so the lookup must not use it.
  const { secret, ...image } = key;
  const base = await findPrivateBase(deps, image, options);
  if (!base?.record.secret || !digestEquals(base.record.secret, secret)) return false;
  if ((await borrowsPacks(deps, key, base, options)) !== false) return false;
  return packs.isSubsetOf(new Set(ownPacksOf(base.manifest)));
}

/**
 * Rejects an offer that uses an unexpected chunker, because the image would then share no chunks with its snapshots.
 * `head` contains the first bytes of the image.
 * @throws SeederError SEEDER_BAD_OFFER
 */
export function checkChunker({ record }: Offer, { chunker, imageBytes }: Manifest, head: Uint8Array): void {
  // Accept the chunker for either the actual or the maximum size, because a host may start chunking an upload before
  // its size is known.
  const ofImage = [imageBytes, limits.maxImageBytes].map((size) => chooseChunker(head, size));
  const possible = isRawImage(record.ref) ? [fixed64k] : ofImage;
  if (!possible.some(({ name }) => name === chunker.name))
    throw badOffer(`the offer uses the unexpected chunker ${chunker.name}`);
}

/**
 * Finds a new pack that contains chunks outside the image. Anyone who can read an image can read its packs in full, so
 * such a pack would expose other data.
 */
function findOversizedPack(
  { manifest, descriptors }: DescribedManifest,
  ownPacks: ReadonlySet<PackId>,
): PackId | undefined {
  const descriptorOf = (pack: PackId): PackDescriptor => descriptors.get(pack) as PackDescriptor;
  for (const [pack, used] of chunkNeeds(manifest, descriptorOf)) {
    if (!ownPacks.has(pack)) continue;
    const { dedupScope, chunkCount } = descriptorOf(pack);
    if (dedupScope !== manifest.dedupScope)
      throw badOffer(`pack ${pack} belongs to a different dedup scope than the image`);
    if (countChunks(used) < chunkCount) return pack;
  }
  return undefined;
}

function isOfKey({ imageBytes, hash }: Manifest, key: ImageKey): boolean {
  return imageBytes === key.imageBytes && hash?.algorithm === key.hash.algorithm && hash.value === key.hash.value;
}

/** Upper bound on an image's new packs, given that ingestion fills each pack before starting the next. */
function maxOwnPacks({ imageBytes, chunker }: Manifest): number {
  return Math.ceil(imageBytes / chunker.minBytes / limits.maxChunksPerPack) + 1;
}
