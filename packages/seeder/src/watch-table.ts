/**
 * State machine of a seeder that watches a store. Its input are lists of images. Its output are images to read and to
 * delete. The caller reports results, and saves the state after each of them. After a crash, the next list leads to the
 * same decisions.
 */
import { publicScope } from '@quarry/content';
import type { ImageRef } from '@quarry/content';
import { findAbsent, type SuspendedDeletion } from './absent-images.ts';
import { evictedFor, followsBase, shareOwnerOf } from './fair-share.ts';
import { createImageIndex, type ImageIndex } from './image-index.ts';
import { afterFailure, afterLateOffer, afterPostponement, evaluated, isOutdated } from './image-stage.ts';
import { MAX_ATTEMPTS, queuedWith } from './image-stage.ts';
import type { Postponement, ReadFailure } from './image-stage.ts';
import { firstOf, startable, type ReadSlots } from './next-image.ts';
import { createSettling } from './settling.ts';
import type { WatchPolicy } from './watch-policy.ts';
import { isPrivate } from './watch-state.ts';
import type { ListedImage, WatchedImage, WatchStage, WatchState } from './watch-state.ts';

const OF_OPERATOR = { visibility: 'public', owner: undefined, imageBytes: 0 } as const;

/** Changes after a list. */
export interface ListOutcome {
  readonly listed: number;
  readonly added: number;
  readonly changed: number;
  /**
   * Images that were deleted from the store, but are seeded here or may be on other nodes. The caller deletes them and
   * calls `dropped` for each, unless `suspended` is set.
   */
  readonly absent: readonly WatchedImage[];
  /** Private images that are seeded here, and deactivated now. The caller treats them like `absent` ones. */
  readonly deactivated: readonly WatchedImage[];
  /**
   * Set if a suspicious number of images is missing: the seeder may have lost its permissions. The caller then
   * deletes only images whose deletion the store remembers, until an operator confirms the others.
   */
  readonly suspended: SuspendedDeletion | undefined;
}

export interface WatchTable {
  /** `isWhole`: the list is complete, so missing images are deleted. Otherwise it contains only changes. */
  list(
    images: readonly ListedImage[],
    facts: { readonly isWhole: boolean; readonly wallMs: number; readonly areDeletionsConfirmed?: boolean },
  ): ListOutcome;
  /** Takes the record of one image that a host has named. `isRequested`: see `evaluateImage`. */
  show(image: ListedImage, facts: { readonly wallMs: number; readonly isRequested: boolean }): void;
  /**
   * Reports that a host waits for a queued image, or has made a new offer for it. The image waits no longer for
   * another seeder, or after a failure. Only the first wait counts, also for the base image. Returns whether the
   * queue may have changed.
   */
  request(ref: ImageRef, demand: 'await' | 'offer'): boolean;
  /** Queues a postponed image again, because a host has room for it. */
  resume(ref: ImageRef, wallMs: number): void;
  /** Adds to `WatchedImage.backgroundBytes`. */
  readInBackground(ref: ImageRef, bytes: number): void;
  noteShelvedOn(ref: ImageRef, shelvedOn: WatchedImage['shelvedOn']): void;
  /** Reports that the last host has stopped waiting for the image. */
  left(ref: ImageRef): void;
  /** Reports that hosts have not sent the offered image. It is tried again after a pause. */
  late(ref: ImageRef, wallMs: number): void;
  /** Takes the next image to read. See `fair-share.ts`. */
  next(wallMs: number, slots: ReadSlots): WatchedImage | undefined;
  /** Reports that another seeder is about to sign the image. It is tried again after a pause. */
  deferred(ref: ImageRef, wallMs: number): void;
  /** Unix time at which a file that is still being written may be complete. The caller then lists the store again. */
  listAgainAtMs(): number | undefined;
  /** Unix time at which the next waiting image can be read. */
  dueAtMs(slots: ReadSlots): number | undefined;
  /** Reports that an image was read. If it has changed meanwhile, it stays in the queue. */
  seeded(read: WatchedImage, wallMs: number): void;
  /**
   * Reports a failed read. After too many failures that are caused by the image itself, it is skipped until it changes
   * or an operator retries.
   */
  failed(read: WatchedImage, why: ReadFailure): void;
  /** Reports that this host lost a seeded image. It is read again. */
  lost(ref: ImageRef, wallMs: number): void;
  /**
   * Reports that the image has no room now, or is not needed. A later list queues it again. If community images must
   * give up their room for it, they are postponed instead, and returned.
   */
  postponed(ref: ImageRef, why: Postponement): readonly ImageRef[];
  /** Postpones the community images that give up `missingBytes` for data of the operator, and returns them. */
  evict(missingBytes: number, reason: string): readonly ImageRef[];
  dropped(ref: ImageRef): void;
  /** Queues failed and postponed images again, and returns their number. */
  retryFailed(wallMs: number): number;
  find(ref: ImageRef): WatchedImage | undefined;
  images(): readonly WatchedImage[];
  readonly queued: ReadonlyMap<ImageRef, WatchedImage>;
  size(): number;
  counts(): Readonly<Record<WatchStage, number>>;
  state(): WatchState;
}

/** Limits of the pause before another seeder is asked again. It grows with the time in the queue. */
const MIN_DEFER_MS = 500;
const MAX_DEFER_MS = 60_000;

export function createWatchTable(initial: WatchState, policy: WatchPolicy): WatchTable {
  const index = createImageIndex(initial.images);
  const { all: images, queued, put } = index;
  const settling = createSettling();
  const lastTurn = new Map<string | undefined, number>();
  let turns = 0;
  let { markMs, listedAtMs } = initial;
  const change = (known: WatchedImage | undefined, fields: Partial<WatchedImage>): void => {
    if (known) put({ ...known, ...fields });
  };

  return {
    list(listed, { isWhole, wallMs, areDeletionsConfirmed = false }) {
      let added = 0;
      let changed = 0;
      const refs = new Set<ImageRef>();
      const deactivated: WatchedImage[] = [];
      settling.beginList();
      for (const image of listed) {
        refs.add(image.ref);
        if (image.updatedAtMs !== undefined) markMs = Math.max(markMs ?? 0, image.updatedAtMs);
        const known = images.get(image.ref);
        if (isOutdated(image, known)) continue;
        const now = evaluated(image, known, { policy, settling, wallMs, isRequested: false });
        if (known?.seeded && image.status === 'deactivated' && image.dedupScope !== publicScope)
          deactivated.push(known);
        if (!known) added += 1;
        else if (now.content !== known.content || now.dedupScope !== known.dedupScope || now.stage !== known.stage)
          changed += 1;
        put(now);
      }
      if (!isWhole) return { listed: refs.size, added, changed, absent: [], deactivated, suspended: undefined };
      listedAtMs = wallMs;
      settling.endList(refs);
      const { absent, suspended } = findAbsent(index, refs, { wallMs, areDeletionsConfirmed });
      return { listed: refs.size, added, changed, absent, deactivated, suspended };
    },
    show: (image, facts) => put(evaluated(image, images.get(image.ref), { policy, settling, ...facts })),

    request: (ref, demand) => request(index, ref, demand),
    resume(ref, wallMs) {
      const known = images.get(ref);
      if (known?.stage === 'skipped' && known.notBeforeMs > 0) put(queuedWith(known, 'a host will keep it', wallMs));
    },
    readInBackground(ref, bytes) {
      const known = images.get(ref);
      if (known) put({ ...known, backgroundBytes: Math.min(known.imageBytes, (known.backgroundBytes ?? 0) + bytes) });
    },
    noteShelvedOn: (ref, shelvedOn) => change(images.get(ref), { shelvedOn }),
    late(ref, wallMs) {
      const known = queued.get(ref);
      if (known) put(afterLateOffer(known, wallMs));
    },
    left: (ref) => change(queued.get(ref), { isAwaited: false }),

    next(wallMs, slots) {
      const best = firstOf(queued, slots, { wallMs, lastTurn });
      turns += 1;
      if (best) lastTurn.set(shareOwnerOf(best), turns);
      return best;
    },

    deferred: (ref, wallMs) => defer(index, ref, wallMs),

    listAgainAtMs: () => settling.dueAtMs,
    dueAtMs(slots) {
      const atMs = startable(queued, slots).reduce((ms, image) => Math.min(ms, image.notBeforeMs), Infinity);
      return atMs === Infinity ? undefined : atMs;
    },
    seeded(read, wallMs) {
      const known = images.get(read.ref);
      if (!known) return;
      const seeded = { content: read.content, dedupScope: read.dedupScope, atMs: wallMs };
      const isLatest = known.content === read.content && known.dedupScope === read.dedupScope;
      put({
        ...known,
        seeded,
        isRequested: known.isRequested === true || isPrivate(read),
        ...(isLatest && known.stage === 'queued'
          ? { stage: 'seeded', attempts: 0, notBeforeMs: 0, isAwaited: false }
          : {}),
      });
    },
    failed(read, why) {
      const known = images.get(read.ref);
      if (known?.stage === 'queued' && known.content === read.content) put(afterFailure(known, why));
    },
    lost(ref, wallMs) {
      const known = images.get(ref);
      if (!known) return;
      const without = { ...known, seeded: undefined };
      if (known.stage !== 'seeded') return put(without);
      put(queuedWith(without, 'chunks of it are missing in the cache of this seeder', wallMs));
    },
    postponed: (ref, why) => postpone(index, ref, why),
    evict: (bytes, reason) => evict(index, OF_OPERATOR, bytes, reason),
    dropped: index.delete,
    retryFailed(wallMs) {
      let count = 0;
      for (const image of images.values()) {
        if (image.stage !== 'skipped' || (image.attempts < MAX_ATTEMPTS && image.notBeforeMs === 0)) continue;
        put(queuedWith(image, 'another chance', wallMs));
        count += 1;
      }
      return count;
    },
    find: (ref) => images.get(ref),
    images: () => [...images.values()],
    queued,
    size: () => images.size,
    counts() {
      const counts = { queued: 0, seeded: 0, skipped: 0 };
      for (const { stage } of images.values()) counts[stage] += 1;
      return counts;
    },
    state: () => ({ markMs, listedAtMs, images: [...images.values()] }),
  };
}

function request(index: ImageIndex, ref: ImageRef, demand: 'await' | 'offer'): boolean {
  const known = index.all.get(ref);
  const isWait = demand === 'await';
  const wasUnneeded = known?.stage === 'skipped' && known.notBeforeMs > 0 && known.problem === undefined;
  if (!known || (known.stage !== 'queued' && !(isWait && wasUnneeded))) return false;
  const base = known.baseImage && index.queued.get(known.baseImage);
  const isNewForBase = isWait && followsBase(known, base) && !base.isAwaited;
  // The base image is not requested, because it may be the share of another seeder.
  if (isNewForBase) index.put({ ...base, isAwaited: true, notBeforeMs: 0 });
  if (isWait && known.isAwaited && known.isRequested) return isNewForBase;
  const wait = isWait && { isAwaited: true, attempts: 0 };
  index.put({ ...known, stage: 'queued', isRequested: true, notBeforeMs: 0, ...wait });
  return true;
}

function defer(index: ImageIndex, ref: ImageRef, wallMs: number): void {
  const known = index.queued.get(ref);
  if (!known || known.isRequested) return;
  const pauseMs = Math.min(
    known.isAwaited ? MIN_DEFER_MS : MAX_DEFER_MS,
    Math.max(MIN_DEFER_MS, (wallMs - known.queuedAtMs) / 4),
  );
  index.put({ ...known, notBeforeMs: wallMs + pauseMs });
}

function postpone(index: ImageIndex, ref: ImageRef, why: Postponement): readonly ImageRef[] {
  const known = index.queued.get(ref);
  if (!known) return [];
  // A private image needs its room for minutes. The evicted image would then be read again.
  const evicted = isPrivate(known) ? [] : evict(index, known, why.missingBytes ?? 0, why.reason);
  const postponed = afterPostponement(known, why);
  index.put(evicted.length === 0 ? postponed : { ...known, minSpaceBytes: postponed.minSpaceBytes });
  return evicted;
}

function evict(index: ImageIndex, wanted: Parameters<typeof evictedFor>[0], bytes: number, reason: string) {
  const evicted = evictedFor(wanted, bytes, [...index.all.values()]);
  for (const image of evicted) index.put({ ...image, stage: 'skipped', reason, attempts: 0 });
  return evicted.map(({ ref }) => ref);
}
