import { imageKeyOf } from '@quarry/content';
import type { ImageKey, ImageRef, OriginImage } from '@quarry/content';
import { codesOf, isCodedError, messageOf } from '@quarry/runtime';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import { mayReadAt, minutesToNextEdge, type HourSpan } from '../reading-hours.ts';
import type { WatchedImage } from '../watch-state.ts';
import type { WatchTable } from '../watch-table.ts';
import { createOfferTable, type OfferTable } from './offer-table.ts';
import type { SeedService } from './seed-service.ts';
import type { WatchMetrics, WatchSummary } from './watch-summary.ts';

interface SeedQueueDeps {
  readonly table: WatchTable;
  readonly seedService: SeedService;
  /** The image as last listed, if that is enough to read it. */
  readonly findListed: (ref: ImageRef) => OriginImage | undefined;
  readonly save: () => Promise<void>;
  /** Whether another seeder is about to sign the image, so that this one can adopt its manifest later. */
  readonly isComing: (key: ImageKey, abortOptions: Abortable) => Promise<boolean>;
  readonly metrics: WatchMetrics;
  readonly clock: Clock;
  readonly logger: Logger;
}

interface Read {
  readonly image: WatchedImage;
  readonly begunMs: number;
  doneBytes: number;
}

/** Errors of the store, of this host or of the cluster, not of a single image. */
const NOT_ITS_OWN = /^(ORIGIN_(UNAVAILABLE|UNAUTHORIZED|STALLED|CLOSED|BAD_CREDENTIALS)|STORE_|SEEDER_WITHDRAWN)/;
/** A large table is not saved after each read. After a crash, the seeder finds such images in its store. */
const IMAGES_PER_UNSAVED_READ = 200;
/** Minimum time between two warnings about a full store. */
const FULL_WARNING_MS = 60_000;

/** Pause after which the images that wait for an offer are checked again. */
const OFFER_CHECK_MS = 1000;

export interface SeedQueue {
  /** Starts reading the queued images. Nothing is read before the first call. */
  start(): void;
  readonly addOffer: OfferTable['add'];
  readonly noteUpload: OfferTable['noteUpload'];
  mayRead(): boolean;
  isReading(ref: ImageRef): boolean;
  reads(): WatchSummary['reads'];
  /** Bytes read from the origin since the start. */
  readBytes(): number;
  /** Resolves when no image is being read. The signal must be aborted before. */
  close(): Promise<void>;
}

/** Reads the queued images of the watch table, a few at a time. Outside of the hours it reads only awaited images. */
export function createSeedQueue(
  { table, seedService, findListed, save, isComing, metrics, clock, logger }: SeedQueueDeps,
  options: { readonly reads: number; readonly hours: readonly HourSpan[]; readonly signal: AbortSignal },
): SeedQueue {
  const { hours, signal } = options;
  const reads = new Map<ImageRef, Read & { readonly done: Promise<void> }>();
  const isRestart = table.state().listedAtMs !== undefined || table.images().length > 0;
  const offers = createOfferTable(clock, { isRestart, signal });
  let readBytes = 0;
  let unsaved = 0;
  let warnedAtMs = -Infinity;
  let cancelWake = (): void => {};
  const minuteOfDay = (): number => {
    const time = new Date(clock.wallMs());
    return time.getHours() * 60 + time.getMinutes();
  };
  const mayRead = (): boolean => mayReadAt(hours, minuteOfDay());

  const postpone = ({ ref, name }: WatchedImage, error: unknown): void => {
    const missingBytes = isCodedError(error) ? Number(error.details.missingBytes ?? 0) : 0;
    for (const displaced of table.postponed(ref, messageOf(error), missingBytes)) seedService.letGo(displaced);
    if (clock.now() - warnedAtMs >= FULL_WARNING_MS) {
      warnedAtMs = clock.now();
      logger.warn('image not seeded', { image: ref, name, error });
    }
  };
  const readOne = async (read: Read): Promise<void> => {
    const { image } = read;
    const { ref, name, reason, imageBytes } = image;
    try {
      const described = findListed(ref) ?? (await seedService.describe(ref, { signal }));
      if (!(await seedService.keepSame(described))) {
        const key = image.isRequested ? undefined : imageKeyOf(described);
        if (key && (await isComing(key, { signal }))) return table.deferred(ref, clock.wallMs());
        const onRead = (bytes: number): void => {
          read.doneBytes += bytes;
          readBytes += bytes;
          metrics.count('quarry_watch_read_bytes_total', bytes);
        };
        const isAwaited = (): boolean => table.find(ref)?.isAwaited === true;
        const way = await seedService.seed(described, { signal, onRead, isAwaited, offers: offers.find(ref) });
        metrics.count('quarry_watch_signed_images_total', 1, { way });
        logger.info('image seeded', { image: ref, name, reason, way, bytes: imageBytes });
      }
      // A deletion during the read has left the table, so no later list would find the new record.
      if (table.find(ref)) table.seeded(image, clock.wallMs());
      else await seedService.drop(image);
    } catch (error) {
      if (signal.aborted) return;
      const codes = codesOf(error);
      const message = messageOf(error);
      if (codes.includes('SEEDER_NO_ROOM')) return postpone(image, error);
      metrics.count('quarry_ingested_images_total', 1, { result: 'failed' });
      const isItsOwn = !codes.some((code) => NOT_ITS_OWN.test(code));
      table.failed(image, { message, isItsOwn, wallMs: clock.wallMs() });
      logger.warn('image not seeded', { image: ref, name, error });
    }
    unsaved += 1;
    if (unsaved * IMAGES_PER_UNSAVED_READ < table.images().length) return;
    unsaved = 0;
    await save();
  };
  const start = (): void => {
    cancelWake();
    if (signal.aborted) return;
    offers.remove((ref) => table.find(ref)?.stage !== 'queued');
    const busy = new Set(reads.keys());
    const slots = { busy, maxReads: options.reads, isOnlyAwaited: !mayRead(), expectsOffer: offers.isExpected };
    for (let image = table.next(clock.wallMs(), slots); image; image = table.next(clock.wallMs(), slots)) {
      const { ref } = image;
      busy.add(ref);
      const read: Read = { image, begunMs: clock.now(), doneBytes: 0 };
      const done = readOne(read)
        .catch((error: unknown) => logger.error('cannot save what was read from the origin', { error }))
        .finally(() => {
          reads.delete(ref);
          start();
        });
      reads.set(ref, Object.assign(read, { done }));
    }
    const dueMs = (table.dueAtMs(slots) ?? Infinity) - clock.wallMs();
    const hoursMs = slots.isOnlyAwaited ? minutesToNextEdge(hours, minuteOfDay()) * 60_000 : Infinity;
    const isOfferDue = table.images().some((image) => image.stage === 'queued' && offers.isExpected(image));
    const pauseMs = Math.min(dueMs, hoursMs, isOfferDue ? OFFER_CHECK_MS : Infinity);
    if (pauseMs < Infinity) cancelWake = clock.after(Math.max(1, pauseMs), start);
  };

  return {
    start,
    noteUpload: offers.noteUpload,
    addOffer: offers.add,
    mayRead,
    isReading: (ref: ImageRef): boolean => reads.has(ref),
    reads: (): WatchSummary['reads'] =>
      [...reads.values()].map(({ image, begunMs, doneBytes }) => ({
        image: image.ref,
        name: image.name,
        doneBytes,
        totalBytes: image.imageBytes,
        tookMs: clock.now() - begunMs,
      })),
    readBytes: (): number => readBytes,
    async close(): Promise<void> {
      cancelWake();
      await Promise.all([...reads.values()].map(({ done }) => done));
    },
  };
}
