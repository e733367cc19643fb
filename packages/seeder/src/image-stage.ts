/** Stage transitions of an image after a listing of the origin or a failed read. */
import { isGlanceId, limits } from '@quarry/content';
import { backoffMs, formatBytes } from '@quarry/runtime';
import { shareOwnerOf } from './fair-share.ts';
import { createdByMs, PURGED, type FindPurge } from './purged-images.ts';
import type { ReadAllowances } from './read-allowances.ts';
import type { Settling } from './settling.ts';
import { evaluateImage, type WatchPolicy } from './watch-policy.ts';
import { isPrivate, type ListedImage, type Purge, type WatchedImage, type WatchProblem } from './watch-state.ts';

/** Keystone's limit. */
const MAX_PROJECT_ID_CHARACTERS = 64;

/** An image is skipped after this many failed reads that were caused by the image itself. */
export const MAX_ATTEMPTS = 8;
/**
 * After this many failed reads of an image, the seeder tells waiting hosts to keep waiting only while a read is in
 * progress.
 */
export const AWAITED_ATTEMPTS = 3;
/** An image is skipped once failed reads have cost this multiple of its size. */
const MAX_WASTE = 1;
/** The most that one failed response counts toward `MAX_WASTE`, so that a single failure is always retried. */
const RESPONSE_WASTE = MAX_WASTE / 2;
/** Linear backoff step per failure, used while hosts are still waiting for the image. */
const AWAITED_BACK_OFF_MS = 3000;
/** Initial backoff delay, which doubles after each failure. */
const FIRST_BACK_OFF_MS = 10_000;
const MAX_BACK_OFF_MS = 3_600_000;
/** The first delay before a waiting host can request an image that was given up because of an outage. */
const OUTAGE_RETRY_MS = 60_000;
/**
 * How long a postponed image stays out of the queue before a listing can requeue it. A seeder with a full cache
 * has thousands of such images.
 */
const POSTPONED_MS = 600_000;

/** State update that clears an image's request flags after it has been signed or skipped. */
export const FINISHED = { isAwaited: false, needsBackgroundRead: false } as const;

export interface ReadFailure {
  readonly message: string;
  /** Whether the failure was caused by the image itself rather than by the origin or this host. */
  readonly isCausedByImage: boolean;
  /**
   * Whether hosts are waiting and the Glance store has not sent any data. Hosts keep waiting after any number of such
   * failures.
   */
  readonly awaitsStore?: boolean;
  /** Whether Glance denied this seeder's account access to the image data. */
  readonly isForbidden?: boolean;
  /** Whether the image exceeds the limits of a manifest, so that another read would fail too. */
  readonly isTooLarge?: boolean;
  /** Bytes that the origin sent in this attempt. */
  readonly readBytes?: number;
  /** Number of responses that were interrupted and could not be resumed. */
  readonly lostResponses?: number;
  readonly wallMs: number;
}

/**
 * Returns the cost of a failed attempt, in multiples of the image size. An interrupted background read counts in full
 * however short it was: no host needs the image yet, and the store has sent more data than the seeder has received.
 */
function wasteOf({ imageBytes, isAwaited }: WatchedImage, { readBytes = 0, lostResponses = 0 }: ReadFailure): number {
  const maxWaste = Math.max(1, lostResponses) * RESPONSE_WASTE;
  return lostResponses > 0 && !isAwaited ? maxWaste : Math.min(maxWaste, readBytes / Math.max(1, imageBytes));
}

export function hasWastedImageSize({ waste = 0 }: WatchedImage): boolean {
  return waste >= MAX_WASTE;
}

/** A tenant's unreadable image is no reason to alert the operator, unless it has wasted the store's bandwidth. */
function problemAfterGivingUp(image: WatchedImage): WatchProblem | undefined {
  return hasWastedImageSize(image) || shareOwnerOf(image) === undefined ? 'read-failed' : undefined;
}

function skippedAsTooLarge(image: WatchedImage, reason: string): WatchedImage {
  return { ...image, ...FINISHED, stage: 'skipped', reason, isTooLarge: true, attempts: MAX_ATTEMPTS, notBeforeMs: 0 };
}

/** `read` is the image's entry at the start of the attempt. */
export function afterFailure(known: WatchedImage, read: WatchedImage, failure: ReadFailure): WatchedImage {
  const { message, isCausedByImage, awaitsStore = false, isForbidden, wallMs } = failure;
  if (failure.isTooLarge) return skippedAsTooLarge(known, message);
  const earlierWaste = known.waste ?? 0;
  const waste = earlierWaste + wasteOf(known, failure);
  const image = { ...known, waste };
  const ownFailures = (image.attempts > 0 ? (image.ownFailures ?? 0) : 0) + Number(isCausedByImage);
  const isWasteful = waste > earlierWaste && hasWastedImageSize(image);
  if (isWasteful || ownFailures >= MAX_ATTEMPTS) {
    // A read for a waiting host is not throttled, so it may succeed where the background reads have failed. After
    // that, the delay doubles with each wasted response.
    const mayRetryNow = !read.isAwaited && !hasWastedImageSize(known);
    const doublings = Math.max(0, waste - MAX_WASTE) / RESPONSE_WASTE;
    // While the seeder refuses, every host reads the image from the store itself, so an outage must not count for long.
    const isOutage = !isCausedByImage && !failure.lostResponses;
    const retryMs = (isOutage ? OUTAGE_RETRY_MS : MAX_BACK_OFF_MS) * 2 ** doublings;
    return {
      ...image,
      attempts: MAX_ATTEMPTS,
      stage: 'skipped',
      reason: `gave up after repeated read failures: ${message}`,
      problem: problemAfterGivingUp(image),
      ...FINISHED,
      notBeforeMs: 0,
      retryAtMs: mayRetryNow ? wallMs : wallMs + retryMs,
    };
  }
  // Attempts made during a store outage do not count against the reads that follow it.
  const earlier = image.awaitsStore && isCausedByImage ? ownFailures - 1 : image.attempts;
  const attempts = Math.min(MAX_ATTEMPTS - 1, earlier + 1);
  const usualMs = backoffMs(attempts - 1, FIRST_BACK_OFF_MS, MAX_BACK_OFF_MS);
  const doHostsWait = awaitsStore || (image.isAwaited && attempts < AWAITED_ATTEMPTS);
  const delayMs = doHostsWait ? attempts * AWAITED_BACK_OFF_MS : usualMs;
  return {
    ...image,
    attempts,
    ownFailures,
    awaitsStore,
    isForbidden,
    reason: `read failed: ${message}`,
    notBeforeMs: wallMs + delayMs,
  };
}

/**
 * Number of retries after an offer times out. With backoff, this gives a restarting host more than ten minutes to come
 * back.
 */
export const MAX_OFFER_TIMEOUTS = 6;

export function afterOfferTimeout(image: WatchedImage, wallMs: number): WatchedImage {
  const { lateOffers = 0, isAwaited } = image;
  const notBeforeMs = isAwaited ? 0 : wallMs + FIRST_BACK_OFF_MS * 2 ** lateOffers;
  return {
    ...image,
    lateOffers: lateOffers + 1,
    notBeforeMs,
    reason: 'a host offered the image but is not sending its data',
  };
}

export interface Postponement {
  readonly reason: string;
  /** Additional cache space that the image requires. Undefined if it was postponed because no host needs it now. */
  readonly missingBytes?: number | undefined;
  /** See `SignOptions`. */
  readonly minSpaceBytes?: number | undefined;
  readonly wallMs: number;
}

export function afterPostponement(image: WatchedImage, why: Postponement): WatchedImage {
  const { reason, missingBytes, minSpaceBytes = image.minSpaceBytes, wallMs } = why;
  const isNeeded = image.isAwaited === true || shareOwnerOf(image) === undefined;
  const problem = isNeeded && missingBytes !== undefined ? 'no-capacity' : undefined;
  const notBeforeMs = isPrivate(image) || missingBytes === undefined ? wallMs + POSTPONED_MS : 0;
  return { ...image, stage: 'skipped', reason, problem, minSpaceBytes, notBeforeMs, attempts: 0, isAwaited: false };
}

/** Whether an image is skipped only because it is not needed at the moment, or is private and does not fit. */
export function isPostponed({ stage, notBeforeMs }: WatchedImage): boolean {
  return stage === 'skipped' && notBeforeMs > 0;
}

/**
 * Whether a queued image can be left to a seeder that precedes this one. An image that was requested while it was
 * private keeps `isRequested` when it becomes public, and all seeders would otherwise read it at the same time.
 */
export function mayDefer(image: WatchedImage): boolean {
  return !image.isRequested || (!isPrivate(image) && !image.isAwaited);
}

/**
 * Whether the listed metadata is older than what the seeder has already seen, which happens when a replica of Glance's
 * database lags.
 */
export function isOutdated(listed: ListedImage, known: WatchedImage | undefined): boolean {
  if (known?.hash === undefined || known.createdAtMs !== listed.createdAtMs) return false;
  return listed.status === 'saving' || (listed.hash === undefined && ['queued', 'active'].includes(listed.status));
}

interface EvaluationFacts {
  readonly policy: WatchPolicy;
  readonly settling: Settling;
  readonly allowances: Pick<ReadAllowances, 'findSpent'>;
  readonly findPurge: FindPurge;
  readonly wallMs: number;
  readonly isRequested: boolean;
  /** Whether the request counts even if the image was purged. */
  readonly mayRestore?: (purge: Purge) => boolean;
}

/** Computes the new state of an image from its entry in a listing. */
export function evaluated(
  listed: ListedImage,
  known: WatchedImage | undefined,
  { policy, settling, allowances, findPurge, wallMs, ...asked }: EvaluationFacts,
): WatchedImage {
  const isSame = known?.content === (listed.content ?? '') && known.dedupScope === listed.dedupScope;
  const purge = (isSame ? known.purge : undefined) ?? findPurge(listed, createdByMs(listed));
  const wasRequested =
    known?.isRequested === true && known.content === listed.content && (!purge || purge === known.purge);
  const isRequested = wasRequested || (asked.isRequested && (!purge || asked.mayRestore?.(purge) === true));
  const { isSelected, isTaken, rule, priority, reason } = evaluateImage(policy, listed, wallMs, isRequested);
  const { ref, name, imageBytes = 0, content = '', hash, dedupScope, visibility, owner, updatedAtMs } = listed;
  const facts = { ref, name, rule, priority, imageBytes, content, hash, dedupScope, visibility, owner, updatedAtMs };
  const base: WatchedImage = {
    ...facts,
    baseImage: listed.baseImage,
    instance: isGlanceId(listed.properties.instance_uuid ?? '') ? listed.properties.instance_uuid : undefined,
    instanceOwner: listed.properties.owner_id?.slice(0, MAX_PROJECT_ID_CHARACTERS),
    format: listed.format,
    createdAtMs: listed.createdAtMs,
    minSpaceBytes: isSame ? known.minSpaceBytes : undefined,
    waste: isSame ? known.waste : undefined,
    retryAtMs: isSame ? known.retryAtMs : undefined,
    stage: 'skipped',
    reason,
    isRequested,
    isTaken,
    purge,
    shelvedOn: known?.shelvedOn,
    backgroundBytes: allowances.findSpent(listed, wallMs).includes('private') ? imageBytes : undefined,
    seeded: known?.seeded,
    queuedAtMs: known?.queuedAtMs ?? wallMs,
    attempts: known?.attempts ?? 0,
    notBeforeMs: 0,
  };
  if (purge && !isRequested) return { ...base, ...PURGED };
  if (!isSelected) return base;
  if (listed.lacksHash) {
    // Report the problem only for operator images. Nova's snapshots of Ceph-backed disks also have no hash, but hosts
    // never download those.
    const problem = shareOwnerOf(base) === undefined ? 'no-hash' : undefined;
    return { ...base, problem, reason: 'the image has no hash in Glance that Quarry can verify' };
  }
  if (imageBytes > limits.maxImageBytes)
    return skippedAsTooLarge(base, `the image is larger than the maximum of ${formatBytes(limits.maxImageBytes)}`);
  const { seeded } = base;
  const isHere = seeded !== undefined && seeded.content === content && seeded.dedupScope === dedupScope;
  if (isHere) return { ...base, stage: 'seeded', attempts: 0 };
  const reasonToWait = settling.reasonToWait(listed, wallMs);
  if (reasonToWait !== undefined) return { ...base, reason: reasonToWait, attempts: 0 };
  if (isSame && (known.stage === 'queued' || (known.notBeforeMs > wallMs && !asked.isRequested)))
    return { ...known, ...facts, isRequested, isTaken };
  // Do not requeue unchanged data, because the read would fail again.
  if (isSame && known.isTooLarge) return skippedAsTooLarge(base, known.reason);
  if (isSame && known.attempts >= MAX_ATTEMPTS)
    return { ...base, reason: known.reason, problem: problemAfterGivingUp(base) };
  const needsBackgroundRead = isSame && isPostponed(known) && known.needsBackgroundRead;
  return queuedWith({ ...base, needsBackgroundRead }, reason, wallMs);
}

export function queuedWith(image: WatchedImage, reason: string, wallMs: number): WatchedImage {
  const cleared = { problem: undefined, isTooLarge: undefined, attempts: 0, notBeforeMs: 0 };
  return { ...image, ...cleared, stage: 'queued', reason, queuedAtMs: wallMs };
}
