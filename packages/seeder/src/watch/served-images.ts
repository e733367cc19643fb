/**
 * The images that this seeder has signed and is serving. It retains all chunks of a public image, but only the record,
 * the manifests and the descriptors of a private one.
 */
import { isOwnRecord } from '@quarry/content';
import type { ImageRecord, ImageRef, Manifest, ManifestId, OriginImage, PackId } from '@quarry/content';
import { isComplete } from '../signing/adopt-manifest.ts';
import type { Signing, SigningDeps } from '../signing/signing-port.ts';
import { isPrivate } from '../watch-state.ts';
import type { Deliveries } from './deliveries.ts';

export interface ServedDeps extends Pick<SigningDeps, 'cache' | 'catalog' | 'signer' | 'rawImageBuilder'> {
  readonly signing: Signing;
}

/**
 * How much of a private image the seeder must have. Each level includes the previous ones.
 * - `record`: only the record is checked, which is cheap enough to do after every listing.
 * - `descriptors`: the descriptors and the manifest. A missing raw image is adopted or built from the cache.
 * - `rawImage`: a missing raw image can also be built from chunks on hosts.
 * - `chunks`: all chunks are retained until they are delivered to a host.
 * - `replica`: all chunks are retained until hosts have both the image file and its raw image.
 */
export type Need = 'record' | 'descriptors' | 'rawImage' | 'chunks' | 'replica';

export interface ServedImages {
  ownRecord(ref: ImageRef): Promise<ImageRecord | undefined>;
  /** Starts serving an image that this seeder has just signed. */
  add(image: OriginImage, manifest: Manifest, need: Need): Promise<void>;
  /**
   * Serves an image that this seeder signed earlier. Resolves to false if anything required by `need` (default:
   * `record`) has been lost. A missing raw image is built only if `listed` is provided.
   */
  readonly keep: (ref: ImageRef, listed?: OriginImage, need?: Need) => Promise<boolean>;
  /** Releases the image, so that all of its data can be evicted. */
  readonly releaseImage: (ref: ImageRef) => void;
  readonly close: () => void;
}

interface Served {
  readonly manifest: ManifestId;
  readonly isDescribed: boolean;
}

interface ServedPublic extends Served {
  readonly packs: readonly PackId[];
  isWhole: boolean;
  release(): void;
}

function needsChunks(need: Need): boolean {
  return need === 'chunks' || need === 'replica';
}

export function createServedImages(deps: ServedDeps, deliveries: Deliveries): ServedImages {
  const { cache, catalog, signer, signing, rawImageBuilder } = deps;
  const ofPublic = new Map<ImageRef, ServedPublic>();
  const ofPrivate = new Map<ImageRef, Served>();

  const remove = (ref: ImageRef): void => {
    ofPublic.get(ref)?.release();
    ofPublic.delete(ref);
    ofPrivate.delete(ref);
  };
  const releaseImage = (ref: ImageRef): void => {
    remove(ref);
    deliveries.end(ref);
  };
  const addPublic = (ref: ImageRef, manifest: Manifest, image: OriginImage | undefined): void => {
    const reference = signing.retain(ref, manifest, image);
    remove(ref);
    ofPublic.set(ref, {
      ...reference,
      manifest: manifest.id,
      packs: manifest.packs,
      isWhole: true,
      isDescribed: !!image,
    });
  };
  const addPrivate = async (ref: ImageRef, manifest: ManifestId, image: OriginImage | undefined, need: Need) => {
    remove(ref);
    ofPrivate.set(ref, { manifest, isDescribed: !!image });
    if (image) await rawImageBuilder?.build(image, { mayFetch: need === 'rawImage' || needsChunks(need) });
  };
  const add = async (ref: ImageRef, manifest: Manifest, image: OriginImage | undefined, need: Need): Promise<void> => {
    if (!isPrivate(manifest)) return addPublic(ref, manifest, image);
    if (image && needsChunks(need)) deliveries.begin(image, manifest, { isReplica: need === 'replica' });
    await addPrivate(ref, manifest.id, image, need);
  };
  const ownRecord: ServedImages['ownRecord'] = async (ref) =>
    (await catalog.findRecords(ref)).find((record) => isOwnRecord(signer, record));
  const findServed = (ref: ImageRef, need: Need): Served | undefined => {
    if (ofPublic.get(ref)?.isWhole) return ofPublic.get(ref);
    return need === 'record' ? ofPrivate.get(ref) : undefined;
  };
  const hasParts = (manifest: Manifest, need: Need): boolean =>
    isPrivate(manifest) && !needsChunks(need)
      ? manifest.packs.every((pack) => cache.access(pack) !== undefined)
      : isComplete(deps, manifest);

  // Even referenced packs can lose chunks, because of a failing disk or because their file was deleted.
  const stopListening = cache.onAbsent((pack) => {
    for (const image of ofPublic.values()) if (image.packs.includes(pack)) image.isWhole = false;
  });
  // Release a purged image immediately, to free its disk space.
  const stopWatching = catalog.onChange((ref, records) => {
    const image = ofPublic.get(ref) ?? ofPrivate.get(ref);
    if (image && !records.some(({ manifest }) => manifest === image.manifest)) releaseImage(ref);
  });

  return {
    ownRecord,
    add: (image, manifest, need) => add(image.ref, manifest, image, need),
    async keep(ref, listed, need = 'record') {
      const served = findServed(ref, need);
      if (served && (served.isDescribed || !listed)) return true;
      const record = await ownRecord(ref);
      if (record && isPrivate(record) && need === 'record') {
        await addPrivate(ref, record.manifest, listed, need);
        return true;
      }
      const manifest = record && (await catalog.findManifest(record.manifest));
      if (!manifest || !hasParts(manifest, need)) return false;
      await add(ref, manifest, listed, need);
      return true;
    },
    releaseImage,
    close() {
      stopListening();
      stopWatching();
      for (const ref of [...ofPublic.keys(), ...ofPrivate.keys()]) releaseImage(ref);
    },
  };
}
