/**
 * Signs images on behalf of the watcher, recognizes those that are already cached, and drops those that were deleted.
 */
import { imageKeyOf, isOfImage, publicScope } from '@quarry/content';
import type { ImageKey, ImageRecord, ImageRef, Origin, OriginImage, TombstoneKind } from '@quarry/content';
import type { GlanceOrigin } from '@quarry/origin';
import { errorCode } from '@quarry/runtime';
import type { Abortable, RateLimit } from '@quarry/runtime';
import { SeederError } from '../seeder-error.ts';
import type { Demand, Offer, SignedImage, SignOptions } from '../signing/signing-port.ts';
import { isPrivate, type WatchedImage } from '../watch-state.ts';
import { createDeliveries, type DeliveriesDeps } from './deliveries.ts';
import { createReservations, type SpaceDeps } from './reservations.ts';
import { createServedImages, type Need, type ServedDeps, type ServedImages } from './served-images.ts';

export interface SeedServiceDeps extends ServedDeps, SpaceDeps, DeliveriesDeps {
  readonly origin: Origin;
  readonly glance?: Pick<GlanceOrigin, 'presenceOf'> | undefined;
  readonly images: {
    /** Deletes the selected records on this seeder, along with any packs that nothing else uses. */
    forget(ref: ImageRef, why: 'swept', which: (record: ImageRecord) => boolean): Promise<unknown>;
    publishTombstone(image: Pick<ImageRecord, 'ref' | 'imageBytes' | 'hash'>, kind?: TombstoneKind): Promise<void>;
  };
  readonly swarm: { hasTombstone(image: ImageKey | ImageRecord): boolean };
  /** Rate limit shared by all reads that no download is waiting for. */
  readonly rate: RateLimit;
}

export interface SeedOptions
  extends Abortable,
    Pick<SignOptions, 'minSpaceBytes' | 'mayRetryOffers' | 'hasDownload' | 'gate'> {
  readonly demand: () => Demand;
  readonly offers: readonly Offer[];
  readonly isAwaited: () => boolean;
  /** Called with the number of additional bytes read from the origin. The read waits for the result. */
  readonly onRead: (bytes: number) => Promise<void>;
}

export interface SeedService extends Pick<ServedImages, 'keep' | 'releaseImage' | 'close'> {
  /** Like `keep`, but succeeds only if this seeder has signed the same content. */
  keepSame(image: OriginImage, need: Need): Promise<boolean>;
  /**
   * Signs an image and starts serving it, after dropping any older image with the same ID.
   * @throws the errors of `Signing.signImage`
   */
  seed(image: OriginImage, options: SeedOptions): Promise<SignedImage['method']>;
  /** Whether this seeder has signed the image with this key. */
  hasSigned(key: ImageKey): Promise<boolean>;
  describe(ref: ImageRef, options: Abortable): Promise<OriginImage>;
  /**
   * Whether the image no longer exists in the origin. With `needsProof`, Glance must also have a record of the
   * deletion, or hide an image that was public. Rejects if the origin does not respond.
   */
  isDeleted(
    image: Pick<WatchedImage, 'ref' | 'dedupScope'>,
    options: Abortable & { readonly needsProof: boolean },
  ): Promise<boolean>;
  /**
   * Notifies all cluster members that the image was deleted, and removes it from this node. An image without a hash is
   * removed only from this node.
   */
  drop(image: Pick<WatchedImage, 'ref' | 'imageBytes' | 'hash'>): Promise<void>;
  /** Deletes the public records of an image from all cluster members. Its private records remain. */
  withdraw(image: Pick<WatchedImage, 'ref' | 'imageBytes' | 'hash'>): Promise<void>;
  /** Whether the cluster has already been told to delete this record. */
  isTombstoned(record: ImageRecord): boolean;
  /** Purges an image that this seeder has signed from all cluster members. */
  purge(ref: ImageRef): Promise<void>;
}

export function createSeedService(deps: SeedServiceDeps): SeedService {
  const { origin, images, rate, signing } = deps;
  const deliveries = createDeliveries(deps);
  const served = createServedImages(deps, deliveries);
  const { keep, releaseImage, close } = served;
  const openReservation = createReservations(deps, deliveries);
  const isSame = (record: ImageRecord, image: OriginImage): boolean =>
    image.hash !== undefined &&
    record.hash?.algorithm === image.hash.algorithm &&
    record.hash.value === image.hash.value &&
    record.imageBytes === image.imageBytes &&
    record.dedupScope === (image.dedupScope ?? publicScope);
  /**
   * Drops an older image with the same ID, so that other nodes no longer find it. Its chunks may also belong to a
   * different dedup scope than the new image.
   */
  const dropOther = async (image: OriginImage): Promise<void> => {
    const record = await served.ownRecord(image.ref);
    if (!record || isSame(record, image)) return;
    releaseImage(image.ref);
    const { value } = record.hash ?? {};
    // Publish a tombstone only if the content differs. Identical content has the same key, so the tombstone would
    // delete the new image too.
    if (value !== image.hash?.value || record.imageBytes !== image.imageBytes) await images.publishTombstone(record);
    await images.forget(image.ref, 'swept', isOfImage(record));
  };

  return {
    keep,
    releaseImage,
    close,
    async keepSame(image, need) {
      const record = await served.ownRecord(image.ref);
      return record !== undefined && isSame(record, image) && (await keep(image.ref, image, need));
    },
    async seed(image, { onRead, ...options }) {
      const confirm = (): Promise<void> => confirmStillExists(deps, image, options);
      await confirm();
      await dropOther(image);
      using space = openReservation(image, options.hasDownload);
      const { manifest, method } = await signing.signImage(origin, image, {
        ...options,
        space,
        confirm,
        async pace(bytes) {
          if (!options.isAwaited()) await rate.take(bytes, options);
          await onRead(bytes);
        },
      });
      await served.add(image, manifest, needAfter(method, options.demand()));
      return method;
    },
    async hasSigned(key) {
      const record = await served.ownRecord(key.ref);
      return record !== undefined && isOfImage(key)(record);
    },
    describe: (ref, options) => origin.describe(ref, options),
    isDeleted: (image, options) => isDeleted(deps, image, options),
    async withdraw({ ref, imageBytes, hash }) {
      const isWithdrawn = (record: ImageRecord): boolean =>
        record.dedupScope === publicScope && isOfImage({ imageBytes, hash })(record);
      const record = await served.ownRecord(ref);
      if (record && isWithdrawn(record)) releaseImage(ref);
      await images.publishTombstone({ ref, imageBytes, hash }, { isPublicOnly: true });
      await images.forget(ref, 'swept', isWithdrawn);
    },
    isTombstoned: (record) => deps.swarm.hasTombstone(record),
    async purge(ref) {
      releaseImage(ref);
      const record = await served.ownRecord(ref);
      if (record) await images.publishTombstone(record, { isPurge: true });
      await images.forget(ref, 'swept', () => true);
    },
    async drop(image) {
      const { ref } = image;
      releaseImage(ref);
      const record = await served.ownRecord(ref);
      // Other nodes may have cached an image that this seeder never read.
      if (!record) return await images.publishTombstone({ ...image, hash: image.hash });
      await images.publishTombstone(record);
      await images.forget(ref, 'swept', isOfImage(record));
    },
  };
}

/** Returns what the seeder must retain of a private image that it has just signed by this method. */
function needAfter(method: SignedImage['method'], demand: Demand): Need {
  if (demand === 'kept' || (demand === 'awaited' && method === 'chunked')) return 'chunks';
  return method === 'adopted' && demand !== 'awaited' && demand !== 'expected' ? 'descriptors' : 'rawImage';
}

async function isDeleted(
  { glance, origin }: SeedServiceDeps,
  ...[{ ref, dedupScope }, { needsProof, ...options }]: Parameters<SeedService['isDeleted']>
): Promise<boolean> {
  const presence = await glance?.presenceOf(ref, options);
  // A public image that Glance now hides has become private. Treat it as deleted, so that it does not remain public in
  // the cluster.
  if (presence?.kind === 'hidden') return dedupScope === publicScope;
  if (needsProof) return presence?.kind === 'deleted';
  if (presence) return presence.kind !== 'present';
  try {
    await origin.describe(ref, options);
    return false;
  } catch (error) {
    if (['ORIGIN_NOT_FOUND', 'ORIGIN_GONE'].includes(errorCode(error) ?? '')) return true;
    throw error;
  }
}

/**
 * If the image has a tombstone, confirms with Glance that it exists again. Signing it would otherwise bring back a
 * deleted image, or make a private one public, because a newer record overrides a tombstone.
 * @throws the errors of `Origin.describe`; SeederError SEEDER_WITHDRAWN
 */
async function confirmStillExists({ swarm, origin }: SeedServiceDeps, image: OriginImage, { signal }: Abortable) {
  const key = imageKeyOf(image);
  if (!key || !swarm.hasTombstone(key)) return;
  const current = await origin.describe(image.ref, { signal });
  const details = { image: image.ref };
  if (!isOfImage(key)(current))
    throw new SeederError('SEEDER_WITHDRAWN', 'Glance now has a different image with this ID', { details });
  if (isPrivate(current) && !isPrivate(image))
    throw new SeederError('SEEDER_WITHDRAWN', 'the image is no longer public', { details });
}
