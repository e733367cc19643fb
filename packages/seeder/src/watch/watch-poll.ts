/** One poll of the origin: lists its images, drops the deleted ones, and starts the read queue. */
import type { ImageRef, OriginImage } from '@quarry/content';
import { messageOf } from '@quarry/runtime';
import type { Clock, Logger } from '@quarry/runtime';
import type { SuspendedDeletion } from '../absent-images.ts';
import { isOutdated } from '../image-stage.ts';
import { isPublicInGlance, type ListedImage, type WatchedImage } from '../watch-state.ts';
import type { ListOutcome, WatchTable } from '../watch-table.ts';
import type { ImageLister, ListedEntry } from './image-lister.ts';
import type { SeedQueue } from './seed-queue.ts';
import type { SeedService } from './seed-service.ts';
import type { PollSummary, WatchMetrics } from './watch-summary.ts';

export interface PollDeps {
  readonly table: WatchTable;
  readonly lister: ImageLister;
  readonly seedService: SeedService;
  readonly labels: { note(ref: ImageRef, image: ListedImage): void };
  readonly metrics: WatchMetrics;
  readonly clock: Clock;
  readonly logger: Logger;
}

/**
 * Each incremental listing overlaps the previous one by this much, to allow for clock skew and long Glance
 * transactions.
 */
const OVERLAP_MS = 60_000;
/** Minimum interval between listings, even if a file is due to be complete sooner. */
const MIN_PAUSE_MS = 1000;
/** Bounds on the interval between full listings, for an origin that also supports incremental ones. */
const MIN_FULL_LISTING_MS = 30_000;
const MAX_FULL_LISTING_MS = 600_000;
/** Minimum interval between full listings, as a multiple of the last one's duration. */
const FULL_LISTING_PAUSE_FACTOR = 20;
/** The event loop gets a turn after this many images, because the seeder is also the cluster's tracker. */
const IMAGES_PER_TURN = 500;

/** The watcher's polling state and background tasks. */
export interface Watch {
  readonly deps: PollDeps;
  /** Interval between listings. 0 disables periodic polling. */
  readonly everyMs: number;
  readonly queue: SeedQueue;
  /** Counts changes to the table, and saves it if there are enough. With Infinity, it always does. Never rejects. */
  readonly noteChanges: (count: number) => Promise<void>;
  readonly closing: AbortController;
  readonly running: Set<Promise<void>>;
  readonly listed: Map<ImageRef, OriginImage>;
  /**
   * Metadata fetched for hosts during the current listing. It takes precedence over the listing's pages, which may be
   * older.
   */
  shown: Map<ImageRef, ListedEntry> | undefined;
  fullListingAtMs: number;
  fullListingTookMs: number;
  nextPollAtMs: number | undefined;
  lastPass: PollSummary | undefined;
  suspended: SuspendedDeletion | undefined;
  cancelPoll: () => void;
  pollChain: Promise<void>;
}

export function background({ running, closing, deps }: Watch, work: Promise<void>): void {
  const done = work
    .catch((error: unknown) => {
      if (!closing.signal.aborted) deps.logger.error('failed to process changes in the origin', { error });
    })
    .finally(() => running.delete(done));
  running.add(done);
}

/** Polls the origin. Polls run one at a time, and the next one is scheduled when the current one finishes. */
export function poll(watch: Watch, isForced: boolean, areDeletionsConfirmed = false): Promise<void> {
  const { closing, deps, everyMs } = watch;
  const result = watch.pollChain.then(async () => {
    if (closing.signal.aborted) return;
    watch.cancelPoll();
    watch.nextPollAtMs = undefined;
    try {
      await pollOnce(watch, isForced, areDeletionsConfirmed);
    } finally {
      if (!closing.signal.aborted && everyMs > 0) {
        const listAgainAtMs = watch.lastPass?.error === undefined ? deps.table.listAgainAtMs() : undefined;
        const settledInMs = (listAgainAtMs ?? Infinity) - deps.clock.wallMs();
        const pauseMs = Math.min(everyMs, Math.max(MIN_PAUSE_MS, settledInMs));
        watch.nextPollAtMs = deps.clock.now() + pauseMs;
        watch.cancelPoll = deps.clock.after(pauseMs, () => background(watch, poll(watch, false)));
      }
    }
  });
  watch.pollChain = result.catch(() => {}); // a failed poll must not block the next one
  return result;
}

async function pollOnce(watch: Watch, isForced: boolean, areDeletionsConfirmed: boolean): Promise<void> {
  const { table, lister, metrics, clock, logger } = watch.deps;
  const { signal } = watch.closing;
  const startedMs = clock.now();
  const atMs = clock.wallMs();
  // Only a full listing reveals deletions of private images. The faster Glance returns one, the more often it runs.
  const fullListingEveryMs = Math.min(
    MAX_FULL_LISTING_MS,
    Math.max(MIN_FULL_LISTING_MS, watch.fullListingTookMs * FULL_LISTING_PAUSE_FACTOR),
  );
  const isDue = isForced || !lister.supportsIncremental || startedMs - watch.fullListingAtMs >= fullListingEveryMs;
  const markMs = table.markMs();
  const changedSinceMs = isDue || markMs === undefined ? undefined : markMs - OVERLAP_MS;
  const isWhole = changedSinceMs === undefined;
  const finish = (counts: Pick<PollSummary, 'listed' | 'added' | 'changed' | 'dropped'>, error?: string): void => {
    watch.lastPass = { isWhole, atMs, tookMs: clock.now() - startedMs, ...counts, error };
    metrics.count('quarry_watch_polls_total', 1, { result: error === undefined ? 'ok' : 'failed' });
  };
  let outcome: ListOutcome;
  watch.shown = new Map();
  try {
    const entries = await Array.fromAsync(lister.list({ signal, changedSinceMs }));
    outcome = await applyListing(watch, entries, { isWhole, wallMs: atMs, areDeletionsConfirmed });
  } catch (error) {
    if (signal.aborted) return;
    finish({ listed: 0, added: 0, changed: 0, dropped: 0 }, messageOf(error));
    logger.warn("failed to list the origin's images; keeping all images and retrying later", { error });
    return;
  } finally {
    watch.shown = undefined;
  }
  if (isWhole) {
    watch.fullListingAtMs = startedMs;
    watch.fullListingTookMs = clock.now() - startedMs;
  }
  const { absent, deactivated, suspended: suspicion, listed, added, changed } = outcome;
  await watch.noteChanges(isWhole ? Infinity : added + changed);
  const before = watch.suspended;
  if (isWhole) watch.suspended = suspicion;
  const needsProof = !isWhole || watch.suspended !== undefined;
  const missingPublic = isWhole ? absent.filter(isPublicInGlance) : await findMissingPublic(watch);
  const missingOthers = absent.filter((image) => !isPublicInGlance(image));
  let dropped = await drop(watch, deactivated, false);
  for (const missing of [missingPublic, missingOthers]) dropped += await drop(watch, missing, needsProof);
  if (isWhole) {
    const suspended = absent.some(({ ref }) => table.find(ref)) ? suspicion : undefined;
    if (suspended && !before)
      logger.error(
        'many images are missing from Glance, so this seeder has suspended their deletion. To delete them, run "quarry watch confirm"',
        { ...suspended },
      );
    watch.suspended = suspended;
  }
  await retainSelected(watch);
  await watch.noteChanges(dropped);
  finish({ listed, added, changed, dropped });
  watch.queue.start();
}

/** Finds the public images that Glance no longer lists as such, which an incremental listing does not reveal. */
async function findMissingPublic({ deps, closing: { signal } }: Watch): Promise<readonly WatchedImage[]> {
  const known = deps.table.images().filter(isPublicInGlance);
  if (known.length === 0 || !deps.lister.listPublic) return [];
  try {
    const refs = new Set(await Array.fromAsync(deps.lister.listPublic({ signal })));
    return known.filter(({ ref }) => !refs.has(ref));
  } catch (error) {
    signal.throwIfAborted();
    deps.logger.warn('failed to list the public images; retrying at the next poll', { error });
    return [];
  }
}

/** Adds a listing to the table and to `watch.listed`, a part at a time, and withdraws what is no longer public. */
async function applyListing(
  watch: Watch,
  entries: readonly ListedEntry[],
  { isWhole, ...facts }: Parameters<WatchTable['list']>[1],
): Promise<ListOutcome> {
  const { deps, shown, closing } = watch;
  const refs = new Set<ImageRef>();
  const deactivated: WatchedImage[] = [];
  let added = 0;
  let changed = 0;
  for (let at = 0; ; at += IMAGES_PER_TURN) {
    const part = entries.slice(at, at + IMAGES_PER_TURN).map((entry) => shown?.get(entry.listed.ref) ?? entry);
    const isLast = at + IMAGES_PER_TURN >= entries.length;
    for (const entry of part)
      if (!isOutdated(entry.listed, deps.table.find(entry.listed.ref))) noteListed(watch, entry);
    const images = part.map(({ listed }) => listed);
    const outcome = deps.table.list(images, { ...facts, refs, isWhole: isWhole && isLast });
    added += outcome.added;
    changed += outcome.changed;
    deactivated.push(...outcome.deactivated);
    for (const image of outcome.withdrawn) await withdraw(watch, image);
    if (isLast) {
      if (isWhole) for (const ref of watch.listed.keys()) if (!refs.has(ref)) watch.listed.delete(ref);
      return { ...outcome, added, changed, deactivated };
    }
    await new Promise(setImmediate);
    closing.signal.throwIfAborted();
  }
}

/** Never rejects. After a failure, hosts delete the image when they next check its lease. */
export async function withdraw({ deps }: Watch, image: Parameters<SeedService['withdraw']>[0]): Promise<void> {
  const { seedService, logger } = deps;
  try {
    await seedService.withdraw(image);
    logger.info('removed an image from the cluster because it is no longer public', { image: image.ref });
  } catch (error) {
    logger.warn('failed to remove an image that is no longer public', { image: image.ref, error });
  }
}

/**
 * Returns the image from the latest listing. Returns undefined if listings are too infrequent or are failing, because
 * the image may have been deleted since.
 */
export function findFreshlyListed(watch: Watch, ref: ImageRef): OriginImage | undefined {
  const { everyMs, fullListingAtMs, fullListingTookMs, listed, deps } = watch;
  const isFrequent = everyMs > 0 && everyMs <= MAX_FULL_LISTING_MS;
  const isOnTime = deps.clock.now() - fullListingAtMs < MAX_FULL_LISTING_MS + everyMs + 2 * fullListingTookMs;
  return isFrequent && isOnTime && watch.lastPass?.error === undefined ? listed.get(ref) : undefined;
}

export function noteListed({ listed, deps }: Watch, { listed: entry, image }: ListedEntry): void {
  if (image) listed.set(entry.ref, image);
  else listed.delete(entry.ref);
  deps.labels.note(entry.ref, entry);
}

/**
 * Protects the images selected by the policy from eviction, and requeues those that have lost data. Skipped images
 * become evictable.
 */
export async function retainSelected({ deps: { table, seedService, clock }, closing, listed }: Watch): Promise<void> {
  for (const [index, { ref }] of table.images().entries()) {
    if (index > 0 && index % IMAGES_PER_TURN === 0) await new Promise(setImmediate);
    closing.signal.throwIfAborted();
    const stage = table.find(ref)?.stage;
    if (stage === 'skipped') seedService.releaseImage(ref);
    else if (stage === 'seeded' && !(await seedService.keep(ref, listed.get(ref)))) table.lost(ref, clock.wallMs());
  }
}

/**
 * Deletes images that no longer exist in the origin, and resolves to the number deleted. With `needsProof`, it deletes
 * only images whose deletion Glance has recorded, and stops at the first one without such a record. Real bulk
 * deletions, such as after a mass unshelve, therefore need no operator confirmation.
 */
async function drop(
  { deps, closing: { signal }, queue, listed }: Watch,
  absent: readonly WatchedImage[],
  needsProof: boolean,
): Promise<number> {
  const { table, seedService, metrics, logger } = deps;
  let dropped = 0;
  for (const image of absent) {
    const { ref, name } = image;
    signal.throwIfAborted();
    if (queue.isReading(ref) && !isPublicInGlance(image)) continue; // the next listing reports it as missing again
    try {
      if (!(await seedService.isDeleted(image, { signal, needsProof }))) {
        if (needsProof) break;
        logger.warn('keeping an image that was missing from a listing but still exists in Glance', {
          image: ref,
          name,
        });
        continue;
      }
      await seedService.drop(image);
      table.dropped(ref);
      listed.delete(ref);
      dropped += 1;
      metrics.count('quarry_watch_dropped_images_total', 1);
      logger.info('removed an image from the cluster because it was deleted from Glance', { image: ref, name });
    } catch (error) {
      const message = 'failed to remove an image that was deleted from Glance; will retry after the next listing';
      logger.warn(message, { image: ref, error });
    }
  }
  return dropped;
}
