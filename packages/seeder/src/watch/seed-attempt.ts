/** A single attempt to sign a queued image, which reports its outcome to the watch table. */
import { imageKeyOf } from '@quarry/content';
import type { ImageKey, ImageRef, OriginImage } from '@quarry/content';
import { isTooLarge } from '@quarry/image';
import { codesOf, errorCode, isCodedError, messageOf } from '@quarry/runtime';
import type { Abortable, Clock, CodedError, Logger } from '@quarry/runtime';
import { MAX_OFFER_TIMEOUTS, mayDefer } from '../image-stage.ts';
import { isPurged, PURGED } from '../purged-images.ts';
import { SeederError } from '../seeder-error.ts';
import { isPrivate, type WatchedImage } from '../watch-state.ts';
import type { WatchTable } from '../watch-table.ts';
import type { SeedOptions, SeedService } from './seed-service.ts';
import type { WatchMetrics } from './watch-summary.ts';

export interface AttemptDeps {
  readonly table: WatchTable;
  readonly seedService: SeedService;
  /** Returns the image from the latest listing, if that entry is sufficient to read it. */
  readonly findListed: (ref: ImageRef) => OriginImage | undefined;
  /** Whether another seeder is about to sign the image, so that this one can adopt its manifest later. */
  readonly isSigningElsewhere: (
    key: ImageKey,
    options: Abortable & { readonly isAwaited: boolean },
  ) => Promise<boolean>;
  /**
   * Called for a private image that other seeders do not need to read, because this seeder has signed it or a host is
   * reading it from the origin. Also called for an image that other seeders may have given up on.
   */
  readonly onHandled: (key: ImageKey) => void;
  readonly metrics: WatchMetrics;
  readonly clock: Clock;
  readonly logger: Logger;
}

export interface SeedAttempt extends Omit<SeedOptions, 'minSpaceBytes' | 'mayRetryOffers' | 'isAwaited'> {
  /** The image's table entry at the start of the attempt. */
  readonly image: WatchedImage;
  /** Whether hosts are waiting and the Glance store has not sent any data yet. */
  readonly awaitsStore: () => boolean;
  /** Bytes that this attempt has read from the origin. */
  readonly readBytes: () => number;
  readonly onSigned: () => Promise<void>;
  readonly isForReplica: () => boolean;
}

/** Errors caused by the Glance store, this host or the cluster rather than by a particular image. */
const INFRASTRUCTURE_ERROR =
  /^(ORIGIN_(UNAVAILABLE|UNAUTHORIZED|STALLED|CLOSED|BAD_CREDENTIALS)|CACHE_|SEEDER_WITHDRAWN)/;
const NO_RESPONSE = /^ORIGIN_(UNAVAILABLE|STALLED)/;
/** Minimum interval between warnings about a full cache. */
const FULL_WARNING_MS = 60_000;

/** The returned function resolves to whether the attempt changed the table in a way that is worth saving. */
export function createSeedAttempts(deps: AttemptDeps): (attempt: SeedAttempt) => Promise<boolean> {
  const { table, seedService, metrics, clock, logger } = deps;
  let warnedAtMs = -Infinity;

  const postpone = (image: WatchedImage, error: CodedError): boolean => {
    const { ref, name } = image;
    // A host sent a request during this attempt, so retry instead of postponing: the image may be needed now.
    if (error.code === 'SEEDER_NOT_NEEDED' && table.find(ref) !== image) return false;
    const { missingBytes, minSpaceBytes } = error.details as Partial<Record<string, number>>;
    const why = { reason: error.message, missingBytes, minSpaceBytes, wallMs: clock.wallMs() };
    for (const evicted of table.postponed(ref, why)) seedService.releaseImage(evicted);
    if (error.code === 'SEEDER_NO_SPACE' && clock.now() - warnedAtMs >= FULL_WARNING_MS) {
      warnedAtMs = clock.now();
      logger.warn('image not seeded', { image: ref, name, error });
    }
    return minSpaceBytes !== undefined;
  };

  return async (attempt) => {
    const { image, signal } = attempt;
    try {
      return await seed(deps, attempt);
    } catch (error) {
      if (signal.aborted) return false;
      if (errorCode(error) === 'SEEDER_OFFER_TIMEOUT') {
        table.offerTimedOut(image.ref, clock.wallMs());
        return false;
      }
      if (isCodedError(error) && ['SEEDER_NO_SPACE', 'SEEDER_NOT_NEEDED'].includes(error.code))
        return postpone(image, error);
      metrics.count('quarry_ingested_images_total', 1, { result: 'failed' });
      const codes = codesOf(error);
      const isCausedByImage = !codes.some((code) => INFRASTRUCTURE_ERROR.test(code));
      const awaitsStore = attempt.awaitsStore() && codes.some((code) => NO_RESPONSE.test(code));
      const isForbidden = codes.includes('ORIGIN_FORBIDDEN');
      table.failed(image, {
        message: messageOf(error),
        isCausedByImage,
        awaitsStore,
        isForbidden,
        isTooLarge: isTooLarge(error),
        readBytes: attempt.readBytes(),
        lostResponses: isCodedError(error) ? Number(error.details.lostResponses ?? 0) : 0,
        wallMs: clock.wallMs(),
      });
      logger.warn('image not seeded', { image: image.ref, name: image.name, error });
      return true;
    }
  };
}

/** Resolves to false if the image was deferred to another seeder. */
async function seed(deps: AttemptDeps, attempt: SeedAttempt): Promise<boolean> {
  const { image, signal, demand, offers, onRead, isForReplica, hasDownload, gate } = attempt;
  const { table, seedService, findListed, isSigningElsewhere, onHandled, metrics, clock, logger } = deps;
  const { ref, name, reason, imageBytes, minSpaceBytes } = image;
  const described = findListed(ref) ?? (await seedService.describe(ref, { signal }));
  if (!(await seedService.keepSame(described, demand() === 'kept' ? 'chunks' : 'descriptors'))) {
    const key = imageKeyOf(described);
    const isFree = mayDefer(image) && offers.length === 0 && !isForReplica();
    if (key && isFree && (await isSigningElsewhere(key, { signal, isAwaited: image.isAwaited === true }))) {
      table.deferred(ref, clock.wallMs());
      return false;
    }
    const isAwaited = (): boolean => table.find(ref)?.isAwaited === true;
    const earlier = { minSpaceBytes, mayRetryOffers: (image.lateOffers ?? 0) < MAX_OFFER_TIMEOUTS };
    const readUnlessPurged = async (bytes: number): Promise<void> => {
      await onRead(bytes);
      if (isPurged(table.find(ref))) throw new SeederError('SEEDER_WITHDRAWN', PURGED.reason);
    };
    const reading = { onRead: readUnlessPurged, isAwaited, hasDownload, gate, demand };
    const method = await seedService.seed(described, { signal, offers, ...reading, ...earlier });
    await attempt.onSigned();
    metrics.count('quarry_watch_signed_images_total', 1, { method });
    logger.info('image seeded', { image: ref, name, reason, method, bytes: imageBytes });
    if (key && (isPrivate(image) || image.retryAtMs !== undefined) && method !== 'adopted') onHandled(key);
  }
  // If the image was deleted during the read, it is no longer in the table and no later listing would clean up the new
  // record, so drop it now. The same applies if it was purged.
  if (table.find(ref) && !isPurged(table.find(ref))) table.seeded(image, clock.wallMs());
  else await seedService.drop(image);
  return true;
}
