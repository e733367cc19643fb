/**
 * State machine of a seeder that watches a store. Its input are lists of images. Its output are images to read and to
 * delete. The caller reports results, and saves the state after each of them. After a crash, the next list leads to the
 * same decisions.
 */
import { publicDomain } from '@quarry/content';
import type { ImageRef } from '@quarry/content';
import { displacedBy, isBefore, mayStart, projectOf, type Shares } from './fair-share.ts';
import { createSettling } from './settling.ts';
import type { Settling } from './settling.ts';
import { evaluateImage } from './watch-policy.ts';
import type { WatchPolicy } from './watch-policy.ts';
import type { ListedImage, WatchedImage, WatchStage, WatchState } from './watch-state.ts';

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

export interface SuspendedDeletion {
  readonly images: number;
  /** Number of images that the seeder knew before. */
  readonly ofKnown: number;
  /** As text for operators. */
  readonly reason: string;
}

export interface ReadSlots {
  /** The images that are being read. */
  readonly busy: ReadonlySet<ImageRef>;
  /** See `mayStart`. Default: no limit. */
  readonly maxReads?: number;
  /** Whether only images may start for which a download waits. */
  readonly isOnlyAwaited?: boolean;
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
   * Reports that a host waits for a queued image, or has made a new offer for it. The image waits no longer for an
   * offer or for another seeder. Returns whether that changes the queue.
   */
  request(ref: ImageRef, demand: 'await' | 'offer'): boolean;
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
  failed(
    read: WatchedImage,
    why: { readonly message: string; readonly isItsOwn: boolean; readonly wallMs: number },
  ): void;
  /** Reports that this host lost a seeded image. It is read again. */
  lost(ref: ImageRef, wallMs: number): void;
  /**
   * Reports that there is no space for the image now. It is tried again after the next list. If other images must give
   * up `missingBytes` for it, they are postponed instead, and returned.
   */
  postponed(ref: ImageRef, reason: string, missingBytes?: number): readonly ImageRef[];
  dropped(ref: ImageRef): void;
  /** Queues failed images again, and returns their number. */
  retryFailed(wallMs: number): number;
  find(ref: ImageRef): WatchedImage | undefined;
  images(): readonly WatchedImage[];
  counts(): Readonly<Record<WatchStage, number>>;
  state(): WatchState;
}

/** After this many failed reads, hosts do not wait for an image any more. */
export const AWAITED_ATTEMPTS = 2;
/** Failed reads after which an image is skipped. */
const MAX_ATTEMPTS = 8;
const OFFER_DELAY_MS = 5000;
/** Limits of the pause before another seeder is asked again. It grows with the time in the queue. */
const MIN_DEFER_MS = 500;
const MAX_DEFER_MS = 60_000;
/** Doubles after each failure. */
const FIRST_BACK_OFF_MS = 10_000;
const MAX_BACK_OFF_MS = 3_600_000;
/**
 * Part of the seeded images that may be missing at once. If there are more, all are kept: an account may have lost its
 * role.
 */
const MAX_MISSING_PART = 0.2;
/** This number of images may always be missing, because a percentage of a few images would be less than one. */
const ALWAYS_MISSING = 10;
/** If there are fewer images of projects, all of them may be missing. */
const MIN_ROLE_LOSS = 4;

export function createWatchTable(initial: WatchState, policy: WatchPolicy): WatchTable {
  const images = new Map(initial.images.map((image) => [image.ref, image]));
  const settling = createSettling();
  const lastTurn = new Map<string | undefined, number>();
  let turns = 0;
  let { markMs, listedAtMs } = initial;
  const put = (image: WatchedImage): void => void images.set(image.ref, image);

  return {
    list(listed, { isWhole, wallMs, areDeletionsConfirmed = false }) {
      let [added, changed] = [0, 0];
      const refs = new Set<ImageRef>();
      const deactivated: WatchedImage[] = [];
      settling.beginList();
      for (const image of listed) {
        refs.add(image.ref);
        if (image.updatedAtMs !== undefined) markMs = Math.max(markMs ?? 0, image.updatedAtMs);
        const known = images.get(image.ref);
        const now = evaluated(image, known, { policy, settling, wallMs, isRequested: false });
        if (known?.seeded && image.status === 'deactivated' && image.domain !== publicDomain) deactivated.push(known);
        if (!known) added += 1;
        else if (now.content !== known.content || now.domain !== known.domain || now.stage !== known.stage)
          changed += 1;
        put(now);
      }
      if (!isWhole) return { listed: refs.size, added, changed, absent: [], deactivated, suspended: undefined };
      listedAtMs = wallMs;
      settling.endList(refs);
      const { absent, suspended } = findAbsent(images, refs, { wallMs, areDeletionsConfirmed });
      return { listed: refs.size, added, changed, absent, deactivated, suspended };
    },
    show: (image, facts) => put(evaluated(image, images.get(image.ref), { policy, settling, ...facts })),

    request(ref, demand) {
      const known = images.get(ref);
      if (known?.stage !== 'queued') return false;
      const isAwaited = known.isAwaited === true || demand === 'await';
      const notBeforeMs = demand === 'offer' || known.attempts < AWAITED_ATTEMPTS ? 0 : known.notBeforeMs;
      put({ ...known, isRequested: true, isAwaited, notBeforeMs });
      return isAwaited !== known.isAwaited || notBeforeMs !== known.notBeforeMs;
    },

    next(wallMs, slots) {
      const best = firstOf(images, slots, { wallMs, lastTurn });
      turns += 1;
      if (best) lastTurn.set(projectOf(best), turns);
      return best;
    },

    deferred(ref, wallMs) {
      const known = images.get(ref);
      if (known?.stage !== 'queued' || known.isRequested) return;
      const pauseMs = Math.min(MAX_DEFER_MS, Math.max(MIN_DEFER_MS, (wallMs - known.queuedAtMs) / 4));
      put({ ...known, notBeforeMs: wallMs + pauseMs });
    },

    listAgainAtMs: () => settling.dueAtMs,
    dueAtMs(slots) {
      const atMs = waiting(images, slots).reduce((ms, image) => Math.min(ms, image.notBeforeMs), Infinity);
      return atMs === Infinity ? undefined : atMs;
    },
    seeded(read, wallMs) {
      const known = images.get(read.ref);
      if (!known) return;
      const seeded = { content: read.content, domain: read.domain, atMs: wallMs };
      const isLatest = known.content === read.content && known.domain === read.domain;
      put({
        ...known,
        seeded,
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
      put(
        known.stage === 'seeded'
          ? queuedWith(without, 'chunks of it are missing in the store of this seeder', wallMs)
          : without,
      );
    },
    postponed(ref, reason, missingBytes = 0) {
      const known = images.get(ref);
      if (known?.stage !== 'queued') return [];
      const displaced = displacedBy(known, missingBytes, [...images.values()]);
      for (const image of displaced.length > 0 ? displaced : [known])
        put({ ...image, stage: 'skipped', reason, attempts: 0 });
      return displaced.map((image) => image.ref);
    },
    dropped: (ref) => void images.delete(ref),
    retryFailed(wallMs) {
      let count = 0;
      for (const image of images.values()) {
        if (image.stage !== 'skipped' || image.attempts < MAX_ATTEMPTS) continue;
        put(queuedWith(image, 'another chance', wallMs));
        count += 1;
      }
      return count;
    },
    find: (ref) => images.get(ref),
    images: () => [...images.values()],
    counts() {
      const counts = { queued: 0, seeded: 0, skipped: 0 };
      for (const { stage } of images.values()) counts[stage] += 1;
      return counts;
    },
    state: () => ({ markMs, listedAtMs, images: [...images.values()] }),
  };
}

/** Finds the images that a whole list lacks. Changes their entries in `images`. */
function findAbsent(
  images: Map<ImageRef, WatchedImage>,
  refs: ReadonlySet<ImageRef>,
  { wallMs, areDeletionsConfirmed }: { readonly wallMs: number; readonly areDeletionsConfirmed: boolean },
): Pick<ListOutcome, 'absent' | 'suspended'> {
  const all = [...images.values()];
  // A host can name an image that is newer than the list.
  const missing = all.filter(
    ({ ref, queuedAtMs, isRequested }) => !refs.has(ref) && !(isRequested && queuedAtMs > wallMs),
  );
  // Other nodes may have any image with a hash, even if this seeder never read it.
  const isAround = ({ seeded, hash }: WatchedImage): boolean => seeded !== undefined || hash !== undefined;
  for (const image of missing) if (!isAround(image)) images.delete(image.ref);
  const absent = missing.filter(isAround);
  const suspended = areDeletionsConfirmed
    ? undefined
    : suspendDeletion(absent, all.filter(isAround), { listed: refs.size });
  // Images that are not in the list cannot be read, even if they are not deleted.
  for (const image of absent)
    if (image.stage === 'queued')
      images.set(image.ref, { ...image, stage: 'skipped', reason: 'it is missing in the list of images' });
  return { absent, suspended };
}

function firstOf(
  images: ReadonlyMap<ImageRef, WatchedImage>,
  slots: ReadSlots,
  { wallMs, lastTurn }: Pick<Shares, 'lastTurn'> & { readonly wallMs: number },
): WatchedImage | undefined {
  const byProject = Map.groupBy(readingOf(images, slots), projectOf);
  const shares = {
    running: new Map(Array.from(byProject, ([project, { length }]) => [project, length])),
    lastTurn,
  };
  let best: WatchedImage | undefined;
  for (const image of waiting(images, slots))
    if (image.notBeforeMs <= wallMs && (!best || isBefore(image, best, shares))) best = image;
  return best;
}

function readingOf(images: ReadonlyMap<ImageRef, WatchedImage>, { busy }: ReadSlots): WatchedImage[] {
  return [...busy].flatMap((ref) => images.get(ref) ?? []);
}

/** The queued images that may start now, apart from their own pauses. */
function waiting(images: ReadonlyMap<ImageRef, WatchedImage>, slots: ReadSlots): WatchedImage[] {
  const { busy, maxReads = Infinity, isOnlyAwaited = false } = slots;
  const reading = readingOf(images, slots);
  return [...images.values()]
    .filter(({ stage, ref, isAwaited }) => stage === 'queued' && !busy.has(ref) && (isAwaited || !isOnlyAwaited))
    .filter((image) => mayStart(image, reading, maxReads));
}

function afterFailure(
  image: WatchedImage,
  { message, isItsOwn, wallMs }: Parameters<WatchTable['failed']>[1],
): WatchedImage {
  const attempts = Math.min(isItsOwn ? MAX_ATTEMPTS : MAX_ATTEMPTS - 1, image.attempts + 1);
  if (attempts >= MAX_ATTEMPTS)
    return { ...image, attempts, stage: 'skipped', reason: `given up: ${message}`, notBeforeMs: 0 };
  const delayMs = Math.min(MAX_BACK_OFF_MS, FIRST_BACK_OFF_MS * 2 ** (attempts - 1));
  return { ...image, attempts, reason: `reading failed: ${message}`, notBeforeMs: wallMs + delayMs };
}

interface EvaluationFacts {
  readonly policy: WatchPolicy;
  readonly settling: Settling;
  readonly wallMs: number;
  readonly isRequested: boolean;
}

/** Decides the state of an image after a list. */
function evaluated(
  listed: ListedImage,
  known: WatchedImage | undefined,
  { policy, settling, wallMs, ...asked }: EvaluationFacts,
): WatchedImage {
  const isRequested = asked.isRequested || (known?.isRequested === true && known.content === listed.content);
  const { isSelected, rule, priority, reason } = evaluateImage(policy, listed, wallMs, isRequested);
  const { ref, name, imageBytes = 0, content = '', hash, domain, visibility, owner, updatedAtMs } = listed;
  const facts = { ref, name, rule, priority, imageBytes, content, hash, domain, visibility, owner, updatedAtMs };
  const base: WatchedImage = {
    ...facts,
    stage: 'skipped',
    reason,
    isRequested,
    seeded: known?.seeded,
    queuedAtMs: known?.queuedAtMs ?? wallMs,
    attempts: known?.attempts ?? 0,
    notBeforeMs: known?.notBeforeMs ?? 0,
  };
  if (!isSelected) return base;
  const { seeded } = base;
  const isHere = seeded !== undefined && seeded.content === content && seeded.domain === domain;
  if (isHere) return { ...base, stage: 'seeded', attempts: 0, notBeforeMs: 0 };
  const reasonToWait = settling.reasonToWait(listed, wallMs);
  if (reasonToWait !== undefined) return { ...base, reason: reasonToWait, attempts: 0 };
  const isSame = known?.content === content && known.domain === domain;
  if (isSame && known.stage === 'queued') return { ...base, stage: 'queued', isAwaited: known.isAwaited };
  // the same data would fail again
  if (isSame && known.attempts >= MAX_ATTEMPTS) return { ...base, reason: known.reason };
  return { ...queuedWith(base, reason, wallMs), notBeforeMs: offerDueAtMs(listed, wallMs) };
}

/** A host offers a snapshot a moment after Glance has activated it. Until then, reading Glance would be wasted. */
function offerDueAtMs({ properties, updatedAtMs }: ListedImage, wallMs: number): number {
  if (properties.instance_uuid === undefined || updatedAtMs === undefined) return 0;
  return Math.min(updatedAtMs, wallMs) + OFFER_DELAY_MS;
}

/** Decides whether missing images must not be deleted yet, because the list looks wrong. */
function suspendDeletion(
  absent: readonly WatchedImage[],
  known: readonly WatchedImage[],
  { listed }: { readonly listed: number },
): SuspendedDeletion | undefined {
  const because = (reason: string): SuspendedDeletion => ({ images: absent.length, ofKnown: known.length, reason });
  if (absent.length === 0) return undefined;
  // An empty directory may be a file system that is not mounted. For Glance, each image is checked before it is
  // deleted.
  if (listed === 0 && (absent.length > ALWAYS_MISSING || absent.some(({ hash }) => hash === undefined)))
    return because('the list of images is empty');
  const isOthers = ({ visibility }: WatchedImage): boolean => visibility !== 'public' && visibility !== undefined;
  const others = known.filter(isOthers).length;
  if (others >= MIN_ROLE_LOSS && absent.filter(isOthers).length === others)
    return because('no private image is listed any more. The user of Quarry may have lost its role');
  if (absent.length > Math.max(ALWAYS_MISSING, MAX_MISSING_PART * known.length))
    return because(`more than ${Math.round(MAX_MISSING_PART * 100)} % of all images are missing at once`);
  return undefined;
}

function queuedWith(image: WatchedImage, reason: string, wallMs: number): WatchedImage {
  return { ...image, stage: 'queued', reason, queuedAtMs: wallMs, attempts: 0, notBeforeMs: 0 };
}
