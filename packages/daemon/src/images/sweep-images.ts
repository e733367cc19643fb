/**
 * Finds images that were deleted in Glance without a message to Quarry, and images that were not requested for a long
 * time.
 */
import { publicDomain } from '@quarry/content';
import type { ImageCatalog, ImageKey, ImageRecord, ImageRef, Origin, OriginImage } from '@quarry/content';
import { errorCode } from '@quarry/runtime';
import type { Clock, Logger } from '@quarry/runtime';
import { DaemonError } from '../common/daemon-error.ts';

export interface SweepDeps {
  readonly catalog: ImageCatalog;
  /** Glance with this node's own token, if it has one. Used to check the images that this node read from Glance. */
  readonly glance: Pick<Origin, 'describe'> | undefined;
  /** Only records of this publisher are checked with Glance. */
  readonly publisher: Uint8Array;
  /**
   * Images that this token has seen in Glance, kept between sweeps. Glance answers 404 both for a deleted image and for
   * one that the token may not see, such as a snapshot. So 404 means "deleted" only for images in this set.
   */
  readonly seen: Set<ImageRef>;
  /** When the image was last asked for here; undefined: not since this process began. */
  readonly askedAtMs: (ref: ImageRef) => number | undefined;
  /** For all members. */
  readonly withdraw: (record: ImageRecord) => Promise<void>;
  /** For this node. */
  readonly forget: (ref: ImageRef, verdict: 'forget' | 'withdraw') => Promise<void>;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** Decides whether a record stays. `answer` is the state of the image in Glance. Pure. */
export function judgeRecord(
  record: Pick<ImageRecord, 'domain' | 'publishedAtMs'>,
  facts: {
    readonly wallMs: number;
    readonly lastUseMs: number;
    readonly privateTtlMs: number;
    readonly answer: 'same' | 'gone' | 'unknown';
  },
): 'keep' | 'forget' | 'withdraw' {
  if (facts.answer === 'gone') return 'withdraw';
  if (facts.answer === 'same' || record.domain === publicDomain) return 'keep';
  return facts.wallMs - Math.max(record.publishedAtMs, facts.lastUseMs) > facts.privateTtlMs ? 'forget' : 'keep';
}

/** Checks all records once. If the check of an image fails, the next sweep tries again. */
export async function sweepImages(
  deps: SweepDeps,
  options: {
    readonly ttlMsOf: (ref: ImageRef) => number;
    readonly startedWallMs: number;
    readonly signal: AbortSignal;
  },
): Promise<{ readonly forgotten: number; readonly withdrawn: number }> {
  const { catalog, clock, logger } = deps;
  const { signal, ttlMsOf, startedWallMs } = options;
  const sums = { forgotten: 0, withdrawn: 0 };
  const records = await Array.fromAsync(catalog.listRecords({ signal }));
  for (const record of records) {
    signal.throwIfAborted();
    try {
      const verdict = judgeRecord(record, {
        wallMs: clock.wallMs(),
        lastUseMs: deps.askedAtMs(record.ref) ?? startedWallMs,
        privateTtlMs: ttlMsOf(record.ref),
        answer: await answerOf(deps, record, signal),
      });
      if (verdict === 'keep') continue;
      if (verdict === 'withdraw') await deps.withdraw(record);
      await deps.forget(record.ref, verdict);
      sums[verdict === 'withdraw' ? 'withdrawn' : 'forgotten'] += 1;
    } catch (error) {
      signal.throwIfAborted();
      logger.warn('the regular check of an image failed', { image: record.ref, error });
    }
  }
  return sums;
}

async function answerOf(
  { glance, publisher, seen }: SweepDeps,
  record: ImageRecord,
  signal: AbortSignal,
): Promise<'same' | 'gone' | 'unknown'> {
  if (!glance || Buffer.compare(publisher, record.publisher) !== 0) return 'unknown';
  try {
    const { hash, imageBytes } = await glance.describe(record.ref, { signal });
    seen.add(record.ref);
    return hash && record.hash?.algorithm === hash.algorithm
      ? hash.value === record.hash.value && imageBytes === record.imageBytes
        ? 'same'
        : 'gone'
      : 'unknown';
  } catch (error) {
    signal.throwIfAborted();
    // a deactivated image still exists, and a failed request does not prove a deletion
    const isGone = errorCode(error) === 'ORIGIN_NOT_FOUND' || errorCode(error) === 'ORIGIN_GONE';
    return isGone && (record.domain === publicDomain || seen.has(record.ref)) ? 'gone' : 'unknown';
  }
}

/** What the feature `watch` knows of the images in Glance. */
export interface GlanceWatch {
  /** The image as Glance last listed it. */
  findListed(ref: ImageRef): OriginImage | undefined;
  /** An image was deleted through a gateway: the next list will lack it, and nothing follows from that. */
  noteDeleted(image: ImageKey): void;
  /** An untrusted node reports a deletion. Asks Glance, at most once a minute, and drops the image if it is gone. */
  checkDeleted(ref: ImageRef): void;
}

export interface WatchedGlance extends Pick<Origin, 'describe'> {
  /** Registers the watch. Call it before the node starts. */
  watchWith(watch: GlanceWatch): void;
  noteDeleted(image: ImageKey): void;
  checkDeleted(ref: ImageRef): void;
}

/**
 * Glance for the sweep, which checks images one by one. If there is a watch, the answer comes from its last list, and
 * the watch alone decides that an image is deleted: a user without the role for it never sees the images of other
 * projects, and Glance answers 404 for those too.
 */
export function createWatchedGlance(glance: Pick<Origin, 'describe'>): WatchedGlance {
  let watch: GlanceWatch | undefined;
  return {
    watchWith(registered) {
      watch = registered;
    },
    noteDeleted: (image) => watch?.noteDeleted(image),
    checkDeleted: (ref) => watch?.checkDeleted(ref),
    async describe(ref, waiting) {
      const listed = watch?.findListed(ref);
      if (listed) return listed;
      if (!watch) return await glance.describe(ref, waiting);
      throw new DaemonError('DAEMON_IMAGE_NOT_FOUND', 'the last list of images from Glance does not have this image', {
        details: { image: ref },
      });
    },
  };
}
