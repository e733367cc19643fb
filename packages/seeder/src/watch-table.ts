/**
 * The state machine of a seeder that polls an origin. It takes image listings as input, and determines which images to
 * read and which to delete. The caller reports each result and then saves the state. After a crash, the next listing
 * leads to the same decisions.
 */
import { publicScope } from '@quarry/content';
import type { ImageRef } from '@quarry/content';
import { findAbsent, type SuspendedDeletion } from './absent-images.ts';
import { evictedFor, followsBase } from './fair-share.ts';
import { createImageIndex, type ImageIndex } from './image-index.ts';
import { afterFailure, afterOfferTimeout, afterPostponement, evaluated, isOutdated } from './image-stage.ts';
import { isPostponed, MAX_ATTEMPTS, mayDefer, queuedWith, FINISHED } from './image-stage.ts';
import type { Postponement, ReadFailure } from './image-stage.ts';
import { createdByMs, PURGED, type FindPurge } from './purged-images.ts';
import { createReadAllowances, type ReadAllowances } from './read-allowances.ts';
import type { ReadSlots } from './read-order.ts';
import { createSettling } from './settling.ts';
import type { WatchPolicy } from './watch-policy.ts';
import { isPrivate, isPublicInGlance, wasReadInBackground } from './watch-state.ts';
import type { ListedImage, Purge, WatchedImage, WatchStage, WatchState } from './watch-state.ts';

const OF_OPERATOR = { visibility: 'public', owner: undefined, imageBytes: 0 } as const;

/** The changes detected in a listing. */
export interface ListOutcome {
  readonly listed: number;
  readonly added: number;
  readonly changed: number;
  /**
   * Images that were deleted from the origin, but are seeded here or may be cached on other nodes. Unless `suspended`
   * is set, the caller deletes them and calls `dropped` for each.
   */
  readonly absent: readonly WatchedImage[];
  /**
   * Private images that are seeded here but have since been deactivated. The caller handles them like `absent` images.
   */
  readonly deactivated: readonly WatchedImage[];
  /** The previous entries of the images that are no longer public. The caller withdraws them. */
  readonly withdrawn: readonly WatchedImage[];
  /**
   * Set if suspiciously many images are missing, which suggests that the seeder has lost its permissions. The caller
   * then deletes only the images that the origin confirms as deleted, until an operator confirms the rest.
   */
  readonly suspended: SuspendedDeletion | undefined;
}

interface ListFacts {
  /** Whether this call completes a full listing, so that missing images count as deleted. */
  readonly isWhole: boolean;
  readonly wallMs: number;
  readonly areDeletionsConfirmed?: boolean;
  /** For a listing that is processed in several calls: the IDs seen so far, to which each call adds its own. */
  readonly refs?: Set<ImageRef>;
}

export interface WatchTable {
  /** Processes a listing, or a part of one. */
  list(images: readonly ListedImage[], facts: ListFacts): ListOutcome;
  /**
   * Updates the table with the metadata of a single image that a host has mentioned. For `isRequested`, see
   * `evaluateImage`. Returns the previous entry if the image is no longer public.
   */
  show(
    image: ListedImage,
    facts: { readonly wallMs: number; readonly isRequested: boolean; readonly mayRestore?: (purge: Purge) => boolean },
  ): WatchedImage | undefined;
  /** Skips the images that a new purge applies to. Returns those that this seeder had signed after the purge. */
  applyPurges(): readonly ImageRef[];
  /**
   * Reports that a host is waiting for an image, or that there is a new offer or manifest for it. This requeues an image
   * that was postponed as unneeded, and cancels any delay caused by a failure or by deferring to another seeder. Waiting
   * also prioritizes the image's queued base image, and repeated waits have no further effect. Returns whether the queue
   * may have changed.
   */
  request(ref: ImageRef, demand: 'await' | 'offer'): boolean;
  /** Requeues a postponed image because a host has capacity for a replica. */
  resume(ref: ImageRef, wallMs: number): void;
  /** Sets `WatchedImage.needsBackgroundRead` on a queued or postponed image, or else returns false. */
  requestBackgroundRead(ref: ImageRef, wallMs: number): boolean;
  /** Requeues an image that is skipped because of failed reads, if `WatchedImage.retryAtMs` has passed. */
  retryForHost(ref: ImageRef, wallMs: number): void;
  /** Spending an allowance also updates `WatchedImage.backgroundBytes`. */
  readonly allowances: ReadAllowances;
  noteShelvedOn(ref: ImageRef, shelvedOn: WatchedImage['shelvedOn']): void;
  /** Reports that no host is waiting for the image anymore. A private image is then not read speculatively either. */
  left(ref: ImageRef): void;
  /** Reports that hosts did not send an offered image in time. The image is retried after a delay. */
  offerTimedOut(ref: ImageRef, wallMs: number): void;
  /** Returns the next image to read, and records the turn for its project. See `fair-share.ts`. */
  next(wallMs: number, slots: ReadSlots): WatchedImage | undefined;
  /** Reports that another seeder is about to sign the image. The image is retried after a delay. */
  deferred(ref: ImageRef, wallMs: number): void;
  /**
   * Unix time at which a file that is still being written may be complete. The caller should list the origin again
   * then.
   */
  listAgainAtMs(): number | undefined;
  /** Unix time at which the delay of a queued image ends, so that `next` may return it. */
  dueAtMs(): number | undefined;
  /** Reports that an image was read. If it changed during the read, it stays in the queue. */
  seeded(read: WatchedImage, wallMs: number): void;
  /**
   * Reports a failed read. After too many failures caused by the image itself, or once the failed reads add up to its
   * size, the image is skipped until it changes, an operator retries it, or `retryForHost` requeues it.
   */
  failed(read: WatchedImage, why: ReadFailure): void;
  /** Reports that this host lost a seeded image, which queues it to be read again. */
  lost(ref: ImageRef, wallMs: number): void;
  /**
   * Reports that an image does not currently fit or is not needed. A later listing requeues it. If evicting community
   * images would make enough space, the image stays queued instead, and the community images to evict are postponed and
   * returned.
   */
  postponed(ref: ImageRef, why: Postponement): readonly ImageRef[];
  /**
   * Selects community images to evict in order to free `missingBytes` for operator data, postpones them, and returns
   * them.
   */
  evict(missingBytes: number, reason: string): readonly ImageRef[];
  dropped(ref: ImageRef): void;
  /** Requeues failed and postponed images, and returns their number. Failed and public ones get one more read. */
  retryFailed(wallMs: number): number;
  find(ref: ImageRef): WatchedImage | undefined;
  images(): readonly WatchedImage[];
  readonly queued: ReadonlyMap<ImageRef, WatchedImage>;
  /** The queued images that a host is waiting for. */
  readonly awaited: ReadonlyMap<ImageRef, WatchedImage>;
  /** See `WatchState`. */
  markMs(): number | undefined;
  size(): number;
  counts(): Readonly<Record<WatchStage, number>>;
  state(): WatchState;
}

/**
 * Bounds on the delay before checking with the other seeder again. The delay grows with the image's time in the queue.
 */
const MIN_DEFER_MS = 500;
const MAX_DEFER_MS = 60_000;

export function createWatchTable(
  initial: WatchState,
  policy: WatchPolicy,
  allowances: ReadAllowances = createReadAllowances(),
  findPurge: FindPurge = () => undefined,
): WatchTable {
  const index = createImageIndex(initial.images);
  const { all: images, queued, put } = index;
  const settling = createSettling();
  let { markMs, listedAtMs } = initial;
  const rules = { policy, settling, allowances, findPurge };
  const change = (known: WatchedImage | undefined, fields: Partial<WatchedImage>): void => {
    if (known) put({ ...known, ...fields });
  };

  return {
    list(listed, { isWhole, wallMs, areDeletionsConfirmed = false, refs = new Set() }) {
      let added = 0;
      let changed = 0;
      const deactivated: WatchedImage[] = [];
      const withdrawn: WatchedImage[] = [];
      if (refs.size === 0) settling.beginList();
      for (const image of listed) {
        refs.add(image.ref);
        if (image.updatedAtMs !== undefined) markMs = Math.max(markMs ?? 0, image.updatedAtMs);
        const known = images.get(image.ref);
        if (isOutdated(image, known)) continue;
        const now = evaluated(image, known, { ...rules, wallMs, isRequested: false });
        if (known?.seeded && image.status === 'deactivated' && image.dedupScope !== publicScope)
          deactivated.push(known);
        if (!known) added += 1;
        else if (now.content !== known.content || now.dedupScope !== known.dedupScope || now.stage !== known.stage)
          changed += 1;
        const ofPublic = update(index, now);
        if (ofPublic) withdrawn.push(ofPublic);
      }
      const outcome = { listed: refs.size, added, changed, deactivated, withdrawn };
      if (!isWhole) return { ...outcome, absent: [], suspended: undefined };
      listedAtMs = wallMs;
      settling.endList(refs);
      allowances.prune((ref) => refs.has(ref), wallMs);
      return { ...outcome, ...findAbsent(index, refs, { wallMs, areDeletionsConfirmed }) };
    },
    show: (image, facts) => update(index, evaluated(image, images.get(image.ref), { ...rules, ...facts })),
    applyPurges: () => applyPurges(index, findPurge),

    request: (ref, demand) => request(index, ref, demand),
    resume: (ref, wallMs) => resume(index, ref, wallMs),
    requestBackgroundRead: (ref, wallMs) => requestBackgroundRead(index, ref, wallMs),
    retryForHost: (ref, wallMs) => retryForHost(index, ref, wallMs),
    allowances: linkAllowances(index, allowances, listedAtMs ?? 0),
    noteShelvedOn: (ref, shelvedOn) => change(images.get(ref), { shelvedOn }),
    offerTimedOut(ref, wallMs) {
      const known = queued.get(ref);
      if (known) put(afterOfferTimeout(known, wallMs));
    },
    left(ref) {
      const known = queued.get(ref);
      if (known) put({ ...known, isAwaited: false, isRequested: known.isRequested === true || isPrivate(known) });
    },

    next(wallMs, slots) {
      const image = index.order.next(wallMs, slots);
      if (image?.isRetriedByOperator) change(image, { isRetriedByOperator: undefined });
      return image;
    },

    deferred: (ref, wallMs) => defer(index, ref, wallMs),

    listAgainAtMs: () => settling.dueAtMs,
    dueAtMs: () => index.order.dueAtMs,
    seeded(read, wallMs) {
      const known = images.get(read.ref);
      if (!known) return;
      const seeded = { content: read.content, dedupScope: read.dedupScope, atMs: wallMs };
      const isLatest = known.content === read.content && known.dedupScope === read.dedupScope;
      put({
        ...known,
        seeded,
        waste: undefined,
        retryAtMs: undefined,
        isRequested: known.isRequested === true || isPrivate(read),
        ...(isLatest && known.stage === 'queued' ? { stage: 'seeded', attempts: 0, notBeforeMs: 0, ...FINISHED } : {}),
      });
    },
    failed(read, why) {
      const known = images.get(read.ref);
      if (known?.stage === 'queued' && known.content === read.content) put(afterFailure(known, read, why));
    },
    lost(ref, wallMs) {
      const known = images.get(ref);
      if (!known) return;
      const without = { ...known, seeded: undefined };
      if (known.stage !== 'seeded') return put(without);
      put(queuedWith(without, "chunks of the image are missing from this seeder's cache", wallMs));
    },
    postponed: (ref, why) => postpone(index, ref, why),
    evict: (bytes, reason) => evict(index, OF_OPERATOR, bytes, reason),
    dropped: index.delete,
    retryFailed(wallMs) {
      let count = 0;
      for (const image of images.values()) {
        if (image.stage !== 'skipped' || (image.attempts < MAX_ATTEMPTS && image.notBeforeMs === 0)) continue;
        const isRetriedByOperator = image.attempts >= MAX_ATTEMPTS || image.visibility === 'public';
        put(queuedWith({ ...image, isRetriedByOperator }, 'retry requested by an operator', wallMs));
        count += 1;
      }
      return count;
    },
    find: (ref) => images.get(ref),
    images: () => [...images.values()],
    queued,
    awaited: index.awaited,
    markMs: () => markMs,
    size: () => images.size,
    counts: () => ({ ...index.counts }),
    state: () => ({ markMs, listedAtMs, images: [...images.values()] }),
  };
}

/** Replaces an image's entry, and returns the previous one if its content was public and no longer is. */
function update(index: ImageIndex, now: WatchedImage): WatchedImage | undefined {
  const known = index.all.get(now.ref);
  index.put(now);
  if (!known || !isPublicInGlance(known)) return undefined;
  return isPublicInGlance(now) && now.hash?.value === known.hash?.value ? undefined : known;
}

function applyPurges(index: ImageIndex, findPurge: FindPurge): ImageRef[] {
  const signedLater: ImageRef[] = [];
  for (const image of index.all.values()) {
    const purge = findPurge(image, Math.min(createdByMs(image), image.queuedAtMs, image.purge?.atMs ?? Infinity));
    if (!purge || purge.atMs === image.purge?.atMs) continue;
    if (image.seeded && image.seeded.atMs > purge.atMs) signedLater.push(image.ref);
    index.put({ ...image, ...PURGED, purge });
  }
  return signedLater;
}

function request(index: ImageIndex, ref: ImageRef, demand: 'await' | 'offer'): boolean {
  const known = index.all.get(ref);
  const isWait = demand === 'await';
  const wasUnneeded = known !== undefined && isPostponed(known) && known.problem === undefined;
  if (!known || (known.stage !== 'queued' && !wasUnneeded)) return false;
  const base = known.baseImage && index.queued.get(known.baseImage);
  const isNewForBase = isWait && followsBase(known, base) && !base.isAwaited;
  // Do not mark the base image as requested, because another seeder may be responsible for signing it.
  if (isNewForBase) index.put({ ...base, isAwaited: true, notBeforeMs: 0 });
  if (isWait && known.isAwaited && known.isRequested) return isNewForBase;
  const wait = isWait && { isAwaited: true, attempts: 0 };
  index.put({ ...known, stage: 'queued', isRequested: true, notBeforeMs: 0, ...wait });
  return true;
}

function resume(index: ImageIndex, ref: ImageRef, wallMs: number): void {
  const known = index.all.get(ref);
  if (known && isPostponed(known)) index.put(queuedWith(known, 'a host will store a replica of the image', wallMs));
}

function requestBackgroundRead(index: ImageIndex, ref: ImageRef, wallMs: number): boolean {
  const known = index.all.get(ref);
  const queued = known && isPostponed(known) ? queuedWith(known, 'hosts will need the image', wallMs) : known;
  if (queued?.stage !== 'queued') return false;
  index.put({ ...queued, isRequested: true, needsBackgroundRead: true });
  return true;
}

/** Keeps `WatchedImage.backgroundBytes` in step with the allowances, starting with the values in the saved table. */
function linkAllowances(index: ImageIndex, allowances: ReadAllowances, savedAtMs: number): ReadAllowances {
  const update = (ref: ImageRef, wallMs: number): void => {
    const known = index.all.get(ref);
    if (known && !wasReadInBackground(known) && allowances.findSpent(known, wallMs).includes('private'))
      index.put({ ...known, backgroundBytes: known.imageBytes });
  };
  for (const image of index.all.values())
    if (wasReadInBackground(image) && !allowances.findSpent(image, savedAtMs).includes('private'))
      allowances.spend(image, 'private', savedAtMs);
  const linked =
    (change: ReadAllowances['spend']): ReadAllowances['spend'] =>
    (image, allowance, wallMs) => {
      change(image, allowance, wallMs);
      update(image.ref, wallMs);
    };
  return { ...allowances, noteStart: linked(allowances.noteStart), spend: linked(allowances.spend) };
}

function retryForHost(index: ImageIndex, ref: ImageRef, wallMs: number): void {
  const known = index.all.get(ref);
  if (known?.problem === 'read-failed' && wallMs >= (known.retryAtMs ?? 0))
    index.put(queuedWith(known, 'a host needs the image', wallMs));
}

function defer(index: ImageIndex, ref: ImageRef, wallMs: number): void {
  const known = index.queued.get(ref);
  if (!known || !mayDefer(known)) return;
  const pauseMs = Math.min(
    known.isAwaited ? MIN_DEFER_MS : MAX_DEFER_MS,
    Math.max(MIN_DEFER_MS, (wallMs - known.queuedAtMs) / 4),
  );
  index.put({ ...known, notBeforeMs: wallMs + pauseMs });
}

function postpone(index: ImageIndex, ref: ImageRef, why: Postponement): readonly ImageRef[] {
  const known = index.queued.get(ref);
  if (!known) return [];
  // A private image needs the space for only a few minutes, so evicting another image for it would just cause that
  // image to be read again.
  const evicted = isPrivate(known) ? [] : evict(index, known, why.missingBytes ?? 0, why.reason);
  const postponed = afterPostponement(known, why);
  index.put(evicted.length === 0 ? postponed : { ...known, minSpaceBytes: postponed.minSpaceBytes });
  return evicted;
}

function evict(index: ImageIndex, wanted: Parameters<typeof evictedFor>[0], bytes: number, reason: string) {
  const evicted = evictedFor(wanted, bytes, index.retained.values());
  for (const image of evicted) index.put({ ...image, stage: 'skipped', reason, attempts: 0 });
  return evicted.map(({ ref }) => ref);
}
