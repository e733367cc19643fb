/** Signs images for the watcher, finds those that are here already, and drops those that are gone. */
import { imageKeyOf, isOfImage, isOwnRecord, publicDomain } from '@quarry/content';
import type { ImageKey, ImageRecord, ImageRef, Manifest, ManifestId, Origin, OriginImage } from '@quarry/content';
import type { PackId, PackReference } from '@quarry/content';
import type { GlanceOrigin } from '@quarry/origin';
import { errorCode } from '@quarry/runtime';
import type { Abortable, RateLimit } from '@quarry/runtime';
import { SeederError } from '../seeder-error.ts';
import { isComplete } from '../signing/adopt-manifest.ts';
import type { Offer, SignedImage, Signing, SigningDeps } from '../signing/signing-port.ts';
import type { WatchedImage } from '../watch-state.ts';
import { createReservations } from './reservations.ts';

export interface SeedServiceDeps extends Pick<SigningDeps, 'store' | 'catalog' | 'signer' | 'isInPlace' | 'viewMaker'> {
  readonly signing: Signing;
  readonly origin: Origin;
  readonly glance?: Pick<GlanceOrigin, 'presenceOf'> | undefined;
  readonly images: {
    /** Deletes the selected records on this seeder, and the packs that only they use. */
    forget(ref: ImageRef, why: 'swept', which: (record: ImageRecord) => boolean): Promise<unknown>;
    publishTombstone(image: Pick<ImageRecord, 'ref' | 'imageBytes' | 'hash'>): Promise<void>;
  };
  readonly swarm: { hasTombstone(image: ImageKey): boolean };
  /** Shared by all reads for which no download waits. */
  readonly rate: RateLimit;
  readonly storeMaxBytes: number;
}

export interface SeedOptions extends Abortable {
  readonly offers: readonly Offer[];
  readonly isAwaited: () => boolean;
  /** Called with the number of further bytes from the origin. */
  readonly onRead: (bytes: number) => void;
}

export interface SeedService {
  /** Returns whether the same image is complete here and published by this node. Then it is kept. */
  keepSame(image: OriginImage): Promise<boolean>;
  /**
   * Like `keepSame`, for an image that was seeded before, by its id alone. Answers from memory if the image is kept
   * already. A missing guest view is made only with `listed`.
   */
  keep(ref: ImageRef, listed?: OriginImage): Promise<boolean>;
  /** Allows the image to be evicted. */
  letGo(ref: ImageRef): void;
  /**
   * Signs an image, and keeps it. An older image with the same id is dropped first.
   * Rejects with SEEDER_NO_ROOM if it does not fit into the store.
   */
  seed(image: OriginImage, options: SeedOptions): Promise<SignedImage['way']>;
  /** Whether this seeder has signed the image with this key. */
  hasSigned(key: ImageKey): Promise<boolean>;
  describe(ref: ImageRef, options: Abortable): Promise<OriginImage>;
  /**
   * Whether the origin does not have the image. With `needsProof`, Glance must also remember the deletion. Rejects if
   * the origin does not answer.
   */
  isDeleted(
    image: Pick<WatchedImage, 'ref' | 'domain'>,
    options: Abortable & { readonly needsProof: boolean },
  ): Promise<boolean>;
  /**
   * Tells every member that the image was deleted, and forgets it on this node. Without a hash only this node forgets
   * it.
   */
  drop(image: Pick<WatchedImage, 'ref' | 'imageBytes' | 'hash'>): Promise<void>;
  close(): void;
}

interface KeptImage {
  readonly manifest: ManifestId;
  readonly reference: PackReference;
  readonly packs: readonly PackId[];
  readonly isDescribed: boolean;
  isWhole: boolean;
}

export function createSeedService(deps: SeedServiceDeps): SeedService {
  const { store, catalog, signer, origin, images, rate, signing } = deps;
  const kept = new Map<ImageRef, KeptImage>();
  const openReservation = createReservations(deps);
  const retain = (ref: ImageRef, manifest: Manifest, image: OriginImage | undefined): void => {
    const earlier = kept.get(ref);
    const reference = signing.retain(ref, manifest, image);
    kept.set(ref, { manifest: manifest.id, reference, packs: manifest.packs, isWhole: true, isDescribed: !!image });
    earlier?.reference.release();
  };
  const release = (ref: ImageRef): void => {
    kept.get(ref)?.reference.release();
    kept.delete(ref);
  };
  // Referenced packs can lose chunks, too: the disk may be bad, or the file that holds them may be deleted.
  const stopListening = store.onAbsent((pack) => {
    for (const image of kept.values()) if (image.packs.includes(pack)) image.isWhole = false;
  });
  // An image that is purged frees the disk at once.
  const stopWatching = catalog.onChange((ref, records) => {
    const image = kept.get(ref);
    if (image && !records.some(({ manifest }) => manifest === image.manifest)) release(ref);
  });
  const ownRecord = async (ref: ImageRef): Promise<ImageRecord | undefined> => {
    const records = await catalog.findRecords(ref);
    return records.find((one) => isOwnRecord(signer, one));
  };
  const keepRecord = async (record: ImageRecord, image: OriginImage | undefined): Promise<boolean> => {
    const manifest = await catalog.findManifest(record.manifest);
    if (!manifest) return false;
    const reference = store.reference(manifest.packs); // before looking: what is looked at stays
    const isWhole = isComplete(deps, manifest);
    if (isWhole) retain(record.ref, manifest, image);
    reference.release();
    return isWhole;
  };
  const isSame = (record: ImageRecord, image: OriginImage): boolean =>
    image.hash !== undefined &&
    record.hash?.algorithm === image.hash.algorithm &&
    record.hash.value === image.hash.value &&
    record.imageBytes === image.imageBytes &&
    record.domain === (image.domain ?? publicDomain);
  /**
   * Drops an older image with the same id. Other nodes must not find it, and its chunks may belong to another domain.
   */
  const dropOther = async (image: OriginImage): Promise<void> => {
    const record = await ownRecord(image.ref);
    if (!record || isSame(record, image)) return;
    release(image.ref);
    const { value } = record.hash ?? {};
    // With the same content the key is the same, and its tombstone would delete the new image, too.
    if (value !== image.hash?.value || record.imageBytes !== image.imageBytes) await images.publishTombstone(record);
    await images.forget(image.ref, 'swept', isOfImage(record));
  };
  /**
   * Reads one chunk of each pack. Other images may share packs that were in the deleted file. The store then notices
   * the loss, and these images are read again.
   */
  const lookAt = async (packs: readonly PackId[]): Promise<void> => {
    // The read may fail: that is how the store notices the loss.
    for (const pack of packs) if (store.present(pack)) await store.readChunks(pack, 0, 1).catch(() => {});
  };

  return {
    async keepSame(image) {
      const record = await ownRecord(image.ref);
      return record !== undefined && isSame(record, image) && (await keepRecord(record, image));
    },
    async keep(ref, listed) {
      const known = kept.get(ref);
      if (known?.isWhole && (known.isDescribed || !listed)) return true;
      const record = await ownRecord(ref);
      return record !== undefined && (await keepRecord(record, listed));
    },
    letGo: release,
    async seed(image, { onRead, ...options }) {
      refuseTombstoned(deps, image);
      await dropOther(image);
      using reservation = openReservation(image);
      const { manifest, way } = await signing.signImage(origin, image, {
        ...options,
        makeRoom: deps.isInPlace && origin.fileOf?.(image) ? undefined : reservation.reserve,
        onBytes: reservation.use,
        async pace(bytes) {
          if (!options.isAwaited()) await rate.take(bytes, options);
          onRead(bytes);
        },
      });
      retain(image.ref, manifest, image);
      return way;
    },
    async hasSigned(key) {
      const record = await ownRecord(key.ref);
      return record !== undefined && isOfImage(key)(record);
    },
    describe: (ref, options) => origin.describe(ref, options),
    isDeleted: (image, options) => isDeleted(deps, image, options),
    async drop(image) {
      const { ref } = image;
      release(ref);
      const record = await ownRecord(ref);
      // other nodes may have what this seeder never read
      if (!record) return await images.publishTombstone({ ...image, hash: image.hash });
      const manifest = await catalog.findManifest(record.manifest);
      await images.publishTombstone(record);
      await images.forget(ref, 'swept', isOfImage(record));
      if (deps.isInPlace) await lookAt(manifest?.packs ?? []);
    },
    close() {
      stopListening();
      stopWatching();
      for (const ref of kept.keys()) release(ref);
    },
  };
}

async function isDeleted(
  { glance, origin }: SeedServiceDeps,
  ...[{ ref, domain }, { needsProof, ...options }]: Parameters<SeedService['isDeleted']>
): Promise<boolean> {
  const presence = await glance?.presenceOf(ref, options);
  if (needsProof) return presence?.kind === 'deleted';
  // An image that became private must not stay public in the cluster.
  if (presence) return presence.kind === 'hidden' ? domain === publicDomain : presence.kind !== 'present';
  try {
    await origin.describe(ref, options);
    return false;
  } catch (error) {
    if (['ORIGIN_NOT_FOUND', 'ORIGIN_GONE'].includes(errorCode(error) ?? '')) return true;
    throw error;
  }
}

/** The tombstone of a private image would delete it again after each read, also if Glance has reactivated it. */
function refuseTombstoned({ swarm }: SeedServiceDeps, image: OriginImage): void {
  const key = imageKeyOf(image);
  if ((image.domain ?? publicDomain) === publicDomain || !key || !swarm.hasTombstone(key)) return;
  const message = 'the image was deactivated or withdrawn. The seeder reads it again within a day';
  throw new SeederError('SEEDER_WITHDRAWN', message, { details: { image: image.ref } });
}
