import type { ImageRef } from '@quarry/content';
import type { Clock } from '@quarry/runtime';
import { mayReadAt, minutesToNextEdge, type HourSpan } from '../reading-hours.ts';
import type { Demand, Signing } from '../signing/signing-port.ts';
import { isPrivate, type WatchedImage } from '../watch-state.ts';
import { beginBackgroundRead, type BackgroundReadDeps } from './background-read.ts';
import { decideDemand } from './decide-demand.ts';
import { createOfferTable, type OfferTable } from './offer-table.ts';
import { createSeedAttempts, type AttemptDeps } from './seed-attempt.ts';
import { createWaiters, type Waiters } from './waiters.ts';
import type { WatchSummary } from './watch-summary.ts';

interface SeedQueueDeps extends AttemptDeps, Omit<BackgroundReadDeps, 'table' | 'clock'> {
  /** See `Watch.noteChanges`. */
  readonly noteChanges: (count: number) => Promise<void>;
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

export interface SeedQueue {
  /** Starts reading the queued images. Nothing is read before the first call. */
  start(): void;
  readonly offers: OfferTable;
  readonly waiters: Waiters;
  /**
   * Queues the background read of an image that hosts will need, unless it has had such a read within the last day.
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
  const { table, noteChanges, signing, metrics, clock, logger } = deps;
  const { maxConcurrent, hours, signal } = options;
  const reads = new Map<ImageRef, Read & { readonly done: Promise<void> }>();
  const isRestart = table.state().listedAtMs !== undefined || table.size() > 0;
  const offers = createOfferTable(clock, { isRestart, signal });
  const waiters = createWaiters(clock);
  const attempt = createSeedAttempts(deps);
  let readBytes = 0;
  let backgroundBytes = 0;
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
        triesAllOffers: tried.length > 0 && tried === offers.find(ref),
        needsReplicaHost: deps.needsReplicaHost(image),
      });
    const hasDownload = (): boolean =>
      table.find(ref)?.isAwaited === true &&
      waiters.downloads().some((awaited) => awaited === ref || table.find(awaited)?.baseImage === ref);
    const hasWaitingHost = (): boolean => ['signature', 'chunks'].includes(waiters.find(ref)) || hasDownload();
    const background = beginBackgroundRead(deps, image, { hasWaitingHost, signal });
    const onRead = async (bytes: number): Promise<void> => {
      read.doneBytes += bytes;
      readBytes += bytes;
      metrics.count('quarry_watch_read_bytes_total', bytes);
      if (isPrivate(image) && !(table.find(ref) ?? image).isAwaited) {
        read.backgroundBytes += bytes;
        backgroundBytes += bytes;
      }
      await background.noteData();
    };
    const awaitsStore = (): boolean => read.doneBytes === 0 && waiters.find(ref) === 'signature';
    const isForReplica = (): boolean => waiters.find(ref) === 'replica';
    const facts = { image, offers: tried, demand, awaitsStore, isForReplica, hasDownload, signal };
    const reading = { gate: background, onRead, onSigned: background.noteSigned, readBytes: () => read.doneBytes };
    if (await attempt({ ...facts, ...reading })) await noteChanges(1);
  };
  const start = (): void => {
    cancelWake();
    if (signal.aborted) return;
    for (const requests of [offers, waiters]) requests.remove((ref) => !table.queued.has(ref));
    // When no host is waiting for a public image anymore, it loses its priority but stays queued, because other hosts
    // will need it.
    for (const image of table.awaited.values())
      if (!isPrivate(image) && waiters.find(image.ref) === 'ended') table.left(image.ref);
    const busy = new Set(reads.keys());
    const slots = { busy, maxConcurrent, isOnlyUrgent: !mayRead(), expectsOffer: offers.isExpected };
    for (let image = table.next(clock.wallMs(), slots); image; image = table.next(clock.wallMs(), slots)) {
      const { ref } = image;
      busy.add(ref);
      const read: Read = { image, startedMs: clock.now(), doneBytes: 0, backgroundBytes: 0 };
      const done = readOne(read)
        .catch((error: unknown) => logger.error('failed to record the result of an origin read', { error }))
        .finally(() => {
          reads.delete(ref);
          start();
        });
      reads.set(ref, Object.assign(read, { done }));
    }
    const dueMs = (table.dueAtMs() ?? Infinity) - clock.wallMs();
    const hoursMs = slots.isOnlyUrgent ? minutesToNextEdge(hours, minuteOfDay(clock)) * 60_000 : Infinity;
    const pauseMs = Math.min(dueMs, hoursMs);
    if (pauseMs < Infinity) cancelWake = clock.after(Math.max(1, pauseMs), start);
  };

  return {
    start,
    offers,
    waiters,
    readInBackground(ref) {
      const image = table.find(ref);
      if (!image || table.allowances.findSpent(image, clock.wallMs()).includes('daily')) return;
      if (offers.find(ref).length === 0 && table.requestBackgroundRead(ref, clock.wallMs())) start();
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
