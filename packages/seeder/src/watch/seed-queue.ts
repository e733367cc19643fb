import type { ImageRef } from '@quarry/content';
import { createExpiringMap, type Clock } from '@quarry/runtime';
import { mayReadAt, minutesToNextEdge, type HourSpan } from '../reading-hours.ts';
import type { Demand, Signing } from '../signing/signing-port.ts';
import { isPrivate, wasReadInBackground, type WatchedImage } from '../watch-state.ts';
import { decideDemand } from './decide-demand.ts';
import { createOfferTable, type OfferTable } from './offer-table.ts';
import { createSeedAttempts, type AttemptDeps } from './seed-attempt.ts';
import { createWaiters, type Waiters } from './waiters.ts';
import type { WatchSummary } from './watch-summary.ts';

interface SeedQueueDeps extends AttemptDeps {
  readonly save: () => Promise<void>;
  readonly signing: Pick<Signing, 'running'>;
  /** See `DemandFacts`. */
  readonly needsReplicaHost: (image: WatchedImage) => boolean;
}

interface Read {
  readonly image: WatchedImage;
  readonly startedMs: number;
  doneBytes: number;
  /** The portion of `doneBytes` that was read speculatively or for a replica. */
  backgroundBytes: number;
}

/**
 * The table is saved once there is one unsaved read per this many images, so that a large table is not written after
 * every read. After a crash, the seeder finds the unsaved images in its cache.
 */
const IMAGES_PER_UNSAVED_READ = 200;
/** How often images that are waiting for an offer are rechecked. */
const OFFER_CHECK_MS = 1000;
/** Requested reads are remembered outside the watch table, where a tenant can reset an entry by changing the image. */
const REQUESTED_READS = { keepMs: 24 * 3_600_000, maxWeight: 65_536 };

export interface SeedQueue {
  /** Starts reading the queued images. Nothing is read before the first call. */
  start(): void;
  readonly offers: OfferTable;
  readonly waiters: Waiters;
  /**
   * Queues the background read of a private image that hosts will need, unless such a read started within the last day.
   * Ignores an image that is signed, offered or skipped by the seeder's rules.
   */
  readInBackground(ref: ImageRef): void;
  mayRead(): boolean;
  isReading(ref: ImageRef): boolean;
  reads(): WatchSummary['reads'];
  /** Bytes read from the origin since startup. */
  readBytes(): number;
  /**
   * The portion of `readBytes` that was read for private images with no download waiting, and the current rate of such
   * reads.
   */
  backgroundReads(): { readonly bytes: number; readonly bytesPerSecond: number };
  /** Resolves once all reads have stopped. Abort the signal before calling this. */
  close(): Promise<void>;
}

/**
 * Reads the queued images in the watch table, subject to `mayStart`. Outside `hours`, it reads only images that a host
 * is waiting for.
 */
export function createSeedQueue(
  deps: SeedQueueDeps,
  options: { readonly maxConcurrent: number; readonly hours: readonly HourSpan[]; readonly signal: AbortSignal },
): SeedQueue {
  const { table, save, signing, metrics, clock, logger } = deps;
  const { maxConcurrent, hours, signal } = options;
  const reads = new Map<ImageRef, Read & { readonly done: Promise<void> }>();
  const isRestart = table.state().listedAtMs !== undefined || table.size() > 0;
  const offers = createOfferTable(clock, { isRestart, signal });
  const waiters = createWaiters(clock);
  const attempt = createSeedAttempts(deps);
  const requestedReads = createExpiringMap<ImageRef, true>(clock, REQUESTED_READS);
  signal.addEventListener('abort', requestedReads.clear);
  let readBytes = 0;
  let backgroundBytes = 0;
  let unsaved = 0;
  let cancelWake = (): void => {};
  const mayRead = (): boolean => mayReadAt(hours, minuteOfDay(clock));

  const readOne = async (read: Read): Promise<void> => {
    const { image } = read;
    const { ref } = image;
    const tried = offers.find(ref);
    const demand = (): Demand =>
      decideDemand({
        image: table.find(ref) ?? image,
        wait: waiters.find(ref),
        hasStarted: (signing.running.get(ref)?.storeBytes ?? 0) > 0,
        isWithinHours: mayRead(),
        wasRead: wasReadInBackground(image),
        triesAllOffers: tried.length > 0 && tried === offers.find(ref),
        needsReplicaHost: deps.needsReplicaHost(image),
      });
    const isInBackground = (): boolean => {
      const { needsBackgroundRead, isAwaited } = table.find(ref) ?? image;
      if (needsBackgroundRead) return !isAwaited;
      return waiters.find(ref) === 'replica' || (demand() === 'speculative' && tried.length === 0);
    };
    const onRead = (bytes: number): void => {
      read.doneBytes += bytes;
      readBytes += bytes;
      metrics.count('quarry_watch_read_bytes_total', bytes);
      if (!isInBackground() || !isPrivate(image)) return;
      read.backgroundBytes += bytes;
      backgroundBytes += bytes;
      table.readInBackground(ref, bytes);
    };
    const awaitsStore = (): boolean => read.doneBytes === 0 && waiters.find(ref) === 'signature';
    const isForReplica = (): boolean => waiters.find(ref) === 'replica';
    const hasReadInBackground = (): boolean => read.backgroundBytes > 0;
    const hasDownload = (): boolean =>
      table.find(ref)?.isAwaited === true &&
      waiters.downloads().some((awaited) => awaited === ref || table.find(awaited)?.baseImage === ref);
    const facts = { image, offers: tried, demand, awaitsStore, isForReplica, hasReadInBackground, hasDownload };
    if (await attempt({ ...facts, onRead, readBytes: () => read.doneBytes, signal })) unsaved += 1;
    if (!hasReadInBackground() && (unsaved === 0 || unsaved * IMAGES_PER_UNSAVED_READ < table.size())) return;
    unsaved = 0;
    await save();
  };
  const start = (): void => {
    cancelWake();
    if (signal.aborted) return;
    for (const requests of [offers, waiters]) requests.remove((ref) => !table.queued.has(ref));
    // When no host is waiting for a public image anymore, it loses its priority but stays queued, because other hosts
    // will need it.
    for (const image of table.queued.values())
      if (image.isAwaited && !isPrivate(image) && waiters.find(image.ref) === 'ended') table.left(image.ref);
    const busy = new Set(reads.keys());
    const slots = { busy, maxConcurrent, isOnlyUrgent: !mayRead(), expectsOffer: offers.isExpected };
    for (let image = table.next(clock.wallMs(), slots); image; image = table.next(clock.wallMs(), slots)) {
      const { ref } = image;
      busy.add(ref);
      if (image.needsBackgroundRead) requestedReads.set(ref, true);
      const read: Read = { image, startedMs: clock.now(), doneBytes: 0, backgroundBytes: 0 };
      const done = readOne(read)
        .catch((error: unknown) => logger.error('failed to record the result of an origin read', { error }))
        .finally(() => {
          reads.delete(ref);
          start();
        });
      reads.set(ref, Object.assign(read, { done }));
    }
    const dueMs = (table.dueAtMs(slots) ?? Infinity) - clock.wallMs();
    const hoursMs = slots.isOnlyUrgent ? minutesToNextEdge(hours, minuteOfDay(clock)) * 60_000 : Infinity;
    const isOfferDue = table.queued.values().some(offers.isExpected);
    const pauseMs = Math.min(dueMs, hoursMs, isOfferDue ? OFFER_CHECK_MS : Infinity);
    if (pauseMs < Infinity) cancelWake = clock.after(Math.max(1, pauseMs), start);
  };

  return {
    start,
    offers,
    waiters,
    readInBackground(ref) {
      if (requestedReads.get(ref) || offers.find(ref).length > 0) return;
      if (!table.requestBackgroundRead(ref, clock.wallMs())) return;
      if (reads.has(ref)) requestedReads.set(ref, true);
      start();
    },
    mayRead,
    isReading: (ref: ImageRef): boolean => reads.has(ref),
    reads: (): WatchSummary['reads'] =>
      [...reads.values()].map(({ image, startedMs, doneBytes }) => ({
        image: image.ref,
        name: image.name,
        doneBytes,
        totalBytes: image.imageBytes,
        tookMs: clock.now() - startedMs,
      })),
    readBytes: (): number => readBytes,
    backgroundReads() {
      const speedOf = (read: Read): number => (1000 * read.backgroundBytes) / Math.max(1, clock.now() - read.startedMs);
      return { bytes: backgroundBytes, bytesPerSecond: reads.values().reduce((sum, read) => sum + speedOf(read), 0) };
    },
    async close(): Promise<void> {
      cancelWake();
      await Promise.all([...reads.values()].map(({ done }) => done));
    },
  };
}

/** Returns the local time in minutes since midnight. */
function minuteOfDay(clock: Pick<Clock, 'wallMs'>): number {
  const time = new Date(clock.wallMs());
  return time.getHours() * 60 + time.getMinutes();
}
