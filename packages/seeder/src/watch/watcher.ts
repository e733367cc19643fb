/**
 * Lists the origin's images, feeds the result to the watch table, and carries out the table's decisions.
 *
 * The process can be killed at any time. The next listing recovers any unsaved change to the table without reading an
 * image twice.
 */
import type { ImageKey, ImageRef, OriginImage } from '@quarry/content';
import { unlessAborted } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import type { HourSpan } from '../reading-hours.ts';
import { wasReadInBackground, type WatchedImage, type WatchStage, type WatchState } from '../watch-state.ts';
import type { WatchTable } from '../watch-table.ts';
import type { ListedEntry } from './image-lister.ts';
import { createLeaseHandler, type LeaseHandler } from './lease-handler.ts';
import { findSpentElsewhere, isSignedEarlier, requestAdoption, type SeedersDeps } from './other-seeders.ts';
import type { PresenceDeps } from './presence-cache.ts';
import { createSeedQueue, type SeedQueue } from './seed-queue.ts';
import { createSignRequests, type SignRequestHandler, type SignRequestsDeps } from './sign-requests.ts';
import { background, noteListed, poll, retainSelected, type PollDeps, type Watch } from './watch-poll.ts';
import type { WatchSummary } from './watch-summary.ts';

export interface WatcherDeps
  extends PollDeps,
    SeedersDeps,
    Pick<SignRequestsDeps, 'signing' | 'rawImageBuilder' | 'onHidden' | 'originLimit' | 'allowanceFile'> {
  /** Undefined if the origin is not Glance, in which case hosts cannot request its images. */
  readonly glance: (SignRequestsDeps['glance'] & PresenceDeps['glance']) | undefined;
  /** `save` resolves once this state or a later one is durable, and never rejects. */
  readonly file: { save(state: () => WatchState): Promise<void> };
  /** See `AdoptDeps`. */
  readonly hasPeers: (abortOptions: Abortable) => Promise<boolean>;
  /** Whether `quarry pause` is in effect. */
  readonly isPaused: () => boolean;
  /** See `DemandFacts`. */
  readonly needsReplicaHost: (image: WatchedImage) => boolean;
}

interface WatcherOptions {
  readonly store: string;
  /**
   * The poll interval. With 0, the origin is listed only on command, and images are read only when hosts request them.
   */
  readonly everyMs: number;
  /** Maximum number of requested images to read concurrently. See `mayStart`. */
  readonly maxConcurrent: number;
  readonly hours: readonly HourSpan[];
}

export interface Watcher {
  /** Resolves once all previously seeded images are protected from eviction. Never rejects. */
  start(): Promise<void>;
  /**
   * Runs a full listing immediately. With `areDeletionsConfirmed`, all missing images are dropped, no matter how many
   * there are.
   */
  pollNow(options?: { readonly areDeletionsConfirmed?: boolean; readonly retriesFailed?: boolean }): Promise<void>;
  /** Call this before `start`, and after every new purge. */
  applyPurges(): void;
  /** Undefined if the origin is not Glance. */
  readonly answer: SignRequestHandler | undefined;
  /** Undefined if the origin is not Glance. */
  readonly handleLease: LeaseHandler | undefined;
  /** Reports that a host is chunking this image, so that the seeder waits for its offer. See `mayAwaitOffer`. */
  readonly noteUpload: (ref: ImageRef) => void;
  /** The result of the latest listing, which is much cheaper to get than a `summary`. */
  lastPass(): WatchSummary['lastPass'];
  readonly backgroundReads: SeedQueue['backgroundReads'];
  /** All images from the latest listing, plus those that hosts have mentioned since. */
  readonly table: Pick<WatchTable, 'images' | 'find' | 'noteShelvedOn'>;
  summary(options?: { readonly stage?: WatchStage | undefined; readonly limit?: number }): WatchSummary;
  close(): Promise<void>;
}

/** Maximum number of skip reasons in the status, since every skipped image could have a different one. */
const MAX_REASONS = 20;
/** The table is saved once there is one unsaved change per this many images, because a large one takes long to write. */
const IMAGES_PER_UNSAVED_CHANGE = 200;

export function createWatcher(deps: WatcherDeps, options: WatcherOptions): Watcher {
  const { table, file, seedService, glance, rawImageBuilder, metrics, clock, logger } = deps;
  const closing = new AbortController();
  const { signal } = closing;
  let unsaved = 0;
  const noteChanges: Watch['noteChanges'] = async (count) => {
    unsaved += count;
    if (unsaved === 0 || unsaved * IMAGES_PER_UNSAVED_CHANGE < table.size()) return;
    unsaved = 0;
    await file.save(() => table.state());
  };
  const listed = new Map<ImageRef, OriginImage>();
  const running = new Set<Promise<void>>();
  const retained = Promise.withResolvers<void>();
  const findListed = (ref: ImageRef): OriginImage | undefined => listed.get(ref);
  const isSigningElsewhere: Parameters<typeof createSeedQueue>[0]['isSigningElsewhere'] = async (key, abortOptions) =>
    (await deps.hasPeers(abortOptions)) && isSignedEarlier(deps, key, abortOptions);
  const handOver = async (key: ImageKey): Promise<void> => {
    if (rawImageBuilder) await unlessAborted(rawImageBuilder.attempted(key.ref), { signal });
    const image = table.find(key.ref);
    await requestAdoption(deps, { key, wasReadInBackground: image && wasReadInBackground(image) }, { signal });
  };
  const onHandled = (key: ImageKey): void => background(watch, handOver(key));
  const findSpent = async (key: ImageKey, abortOptions: Abortable): Promise<readonly string[]> =>
    (await deps.hasPeers(abortOptions)) ? await findSpentElsewhere(deps, key, abortOptions) : [];
  const queue = createSeedQueue(
    { ...deps, noteChanges, findListed, isSigningElsewhere, findSpentElsewhere: findSpent, onHandled },
    { ...options, signal },
  );
  const onShown = (entry: ListedEntry): void => {
    watch.shown?.set(entry.listed.ref, entry);
    noteListed(watch, entry);
  };
  const isListing = options.everyMs > 0;
  const answer =
    glance && createSignRequests({ ...deps, glance, queue, listed, isListing, onShown, onHandled }, { signal });
  const watch: Watch = {
    deps,
    everyMs: options.everyMs,
    queue,
    noteChanges,
    closing,
    running,
    listed,
    shown: undefined,
    fullListingAtMs: -Infinity,
    fullListingTookMs: 0,
    nextPollAtMs: undefined,
    lastPass: undefined,
    suspended: undefined,
    cancelPoll() {},
    pollChain: Promise.resolve(),
  };
  metrics.onScrape(() => {
    for (const [stage, images] of Object.entries(table.counts())) metrics.set('quarry_watch_images', images, { stage });
    metrics.set('quarry_watch_reads', watch.queue.reads().length);
    metrics.set('quarry_watch_suspended_deletions', watch.suspended?.images ?? 0);
  });
  return {
    start() {
      const retaining = retainSelected(watch).catch((error: unknown) =>
        logger.warn('failed to check previously seeded images', { error }),
      );
      retained.resolve(retaining);
      if (isListing)
        background(
          watch,
          retaining.then(() => poll(watch, true)),
        );
      return retaining;
    },
    applyPurges() {
      // A seeder that was offline during a purge may have signed an image before it learned of the purge. Hosts apply
      // a purge only to earlier records, so they need a tombstone for this one.
      const purging = table.applyPurges().map((ref) => seedService.purge(ref));
      background(
        watch,
        Promise.all(purging).then(() => noteChanges(table.size())),
      );
    },
    async pollNow({ areDeletionsConfirmed = false, retriesFailed = false } = {}) {
      if (retriesFailed) table.retryFailed(clock.wallMs());
      await poll(watch, true, areDeletionsConfirmed);
    },
    // Hold requests until previously seeded images are protected, because a read that started earlier could evict them.
    answer: answer && ((request, from) => unlessAborted(retained.promise, from).then(() => answer(request, from))),
    handleLease: glance && createLeaseHandler(watch, { glance, onHidden: deps.onHidden }),
    noteUpload: queue.offers.noteUpload,
    lastPass: () => watch.lastPass,
    backgroundReads: () => queue.backgroundReads(),
    table,
    summary: (what) => ({ store: options.store, isPaused: deps.isPaused(), ...summaryOf(watch, what) }),
    async close() {
      closing.abort(new Error('the daemon is stopping'));
      watch.cancelPoll();
      await Promise.all([...running, watch.queue.close()]);
      await noteChanges(Infinity);
      seedService.close();
    },
  };
}

function summaryOf(
  { deps: { table, clock }, queue, lastPass, nextPollAtMs, suspended }: Watch,
  { stage, limit = 0 }: { readonly stage?: WatchStage | undefined; readonly limit?: number } = {},
): Omit<WatchSummary, 'store' | 'isPaused'> {
  const all = table.images();
  const bytesOf = (of: WatchStage): number =>
    all.reduce((sum, image) => sum + (image.stage === of ? image.imageBytes : 0), 0);
  const reasons = new Map<string, number>();
  for (const image of all)
    if (image.stage === 'skipped') reasons.set(image.reason, (reasons.get(image.reason) ?? 0) + 1);
  return {
    mayRead: queue.mayRead(),
    counts: table.counts(),
    queuedBytes: bytesOf('queued'),
    seededBytes: bytesOf('seeded'),
    readBytes: queue.readBytes(),
    lastPass,
    nextPassMs: nextPollAtMs === undefined ? undefined : Math.max(0, nextPollAtMs - clock.now()),
    suspended,
    reads: queue.reads(),
    skipped: [...reasons]
      .map(([reason, images]) => ({ reason, images }))
      .sort((a, b) => b.images - a.images)
      .slice(0, MAX_REASONS),
    images: all.filter((image) => image.stage === stage).slice(0, limit),
  };
}
