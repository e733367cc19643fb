/** Pins the raw image of each incomplete lazy file on the seeders, and renews those pins periodically. */
import { publicScope, type ImageRecord, type PeerId } from '@quarry/content';
import { backoffMs, createKeyedSemaphore, errorCode, unlessAborted } from '@quarry/runtime';
import type { Abortable, AbortOptions } from '@quarry/runtime';
import { MAX_MEMBER_LIFETIME_MS, nameOfPin } from '../pin.ts';
import type { WantedPin } from '../pin.ts';
import { MAX_WAIT_MS } from '../pin-messages.ts';
import { sleepUnlessAborted } from '../sleep-unless-aborted.ts';
import { findStatus } from './follow-pins.ts';
import type { FollowDeps } from './follow-pins.ts';

export interface LazyPinsDeps extends FollowDeps {
  /** The currently connected seeders. */
  readonly seeders: () => readonly PeerId[];
  /** See `Swarm.reportNoSource`. */
  readonly reportNoSource: (record: ImageRecord) => void;
}

export interface LazyPin {
  /**
   * Resolves to true as soon as a seeder has pinned the complete raw image, or to false if every seeder refuses or
   * fails to respond in time.
   */
  isKept(options?: AbortOptions): Promise<boolean>;
  /** Releases the pin once this host needs no more chunks. Has no effect during daemon shutdown. */
  release(): void;
}

/** The pin state of one raw image, shared by all lazy files of that image. */
interface PinnedRawImage {
  readonly pin: WantedPin;
  readonly released: AbortController;
  readonly firstAnswer: PromiseWithResolvers<void>;
  readonly keepingSeeders: Set<PeerId>;
  users: number;
}

/** The renewal interval. A seeder that is new or has lost its cache can be without the pin for this long. */
const RENEW_MS = 15_000;
/**
 * Initial backoff after a failed request. It doubles up to `RENEW_MS`, or up to `MAX_REMOVAL_PAUSE_MS` for a removal.
 */
const MIN_PAUSE_MS = 500;
const MAX_REMOVAL_PAUSE_MS = 600_000;
/**
 * How long failed requests are retried before `isKept` resolves to false. A seeder rejects requests from a new host
 * until the tracker has announced that host.
 */
const FIRST_ANSWER_MS = 1500;

/**
 * Returns a function that pins a raw image on the seeders. Raw images must be pinned again after each daemon restart.
 */
export function createLazyPins(deps: LazyPinsDeps, closing: Abortable): (record: ImageRecord) => LazyPin {
  const rawImages = new Map<string, PinnedRawImage>();
  /** Serializes the requests for each raw image, so that a removal cannot be reordered with a later pin request. */
  const inOrder = createKeyedSemaphore(1);

  const follow = async (key: string, rawImage: PinnedRawImage): Promise<void> => {
    const signal = AbortSignal.any([closing.signal, rawImage.released.signal]);
    await inOrder(key, () => renewUntilReleased(deps, rawImage, { signal }));
    rawImage.firstAnswer.resolve();
    const remove = [nameOfPin(rawImage.pin)];
    for (let pauseMs = MIN_PAUSE_MS; pauseMs < MAX_REMOVAL_PAUSE_MS && !closing.signal.aborted; pauseMs *= 2) {
      if (rawImages.has(key)) return;
      const removal = async (): Promise<boolean> =>
        rawImages.has(key) ||
        (await requestFromSeeders(deps, (seeder) => deps.requestPins(seeder, { remove }, closing)));
      if (await inOrder(key, removal)) return;
      await sleepUnlessAborted(deps.clock, pauseMs, closing);
    }
  };
  const begin = (key: string, record: ImageRecord): PinnedRawImage => {
    const rawImage: PinnedRawImage = {
      pin: { owner: 'lazy', record, lifeMs: MAX_MEMBER_LIFETIME_MS },
      released: new AbortController(),
      firstAnswer: Promise.withResolvers(),
      keepingSeeders: new Set(),
      users: 0,
    };
    rawImages.set(key, rawImage);
    follow(key, rawImage).catch((error: unknown) => deps.logger.error('cannot pin a raw image', { error }));
    return rawImage;
  };

  return (record) => {
    const key = `${record.manifest} ${record.ref}`;
    const rawImage = rawImages.get(key) ?? begin(key, record);
    rawImage.users += 1;
    let isReleased = false;
    return {
      async isKept(options = {}) {
        await unlessAborted(rawImage.firstAnswer.promise, options);
        return rawImage.keepingSeeders.size > 0;
      },
      release() {
        if (isReleased) return;
        isReleased = true;
        rawImage.users -= 1;
        if (rawImage.users > 0) return;
        rawImages.delete(key);
        rawImage.released.abort(new Error('the lazy file is complete'));
      },
    };
  };
}

async function renewUntilReleased(deps: LazyPinsDeps, rawImage: PinnedRawImage, { signal }: Abortable): Promise<void> {
  const { clock } = deps;
  const { pin, keepingSeeders, firstAnswer } = rawImage;
  const answerByMs = clock.now() + FIRST_ANSWER_MS;
  // A no-source report can make a seeder read the image from the Glance store again. For a private image, send one only
  // after a seeder has pinned the raw image. Until then, this host does not use a lazy file and reads from Glance
  // itself.
  let mayReport = pin.record.dedupScope === publicScope;
  // Do not abort this request on release. The seeder could still receive it after the removal request, which would
  // recreate the pin.
  const renew = async (seeder: PeerId): Promise<void> => {
    const answer = await deps.requestPins(seeder, { add: [pin], waitMs: MAX_WAIT_MS }, {});
    if (findStatus(answer, pin)?.state !== 'complete') return void keepingSeeders.delete(seeder);
    keepingSeeders.add(seeder);
    mayReport = true;
    firstAnswer.resolve();
  };
  for (let failures = 0; !signal.aborted;) {
    const isAnswered = await requestFromSeeders(deps, renew);
    const isKept = deps.seeders().some((seeder) => keepingSeeders.has(seeder));
    // A seeder may have the raw image under a different manifest. The report makes it cache the chunks of this
    // manifest, which it can then pin.
    if (!isKept && mayReport && !signal.aborted) deps.reportNoSource(pin.record);
    if (isAnswered || clock.now() >= answerByMs) firstAnswer.resolve();
    const isDone = isAnswered && isKept;
    await sleepUnlessAborted(clock, isDone ? RENEW_MS : backoffMs(failures, MIN_PAUSE_MS, RENEW_MS), { signal });
    failures = isDone ? 0 : failures + 1;
  }
}

/** Sends a request to every connected seeder. Resolves to true if there is at least one seeder and all responded. */
async function requestFromSeeders(deps: LazyPinsDeps, request: (seeder: PeerId) => Promise<unknown>): Promise<boolean> {
  const seeders = deps.seeders();
  const results = await Promise.allSettled(seeders.map(request));
  const failures = results.filter((result) => result.status === 'rejected');
  for (const { reason } of failures)
    deps.logger.debug('a seeder did not respond to a pin request for a raw image', { code: errorCode(reason) });
  return seeders.length > 0 && failures.length === 0;
}
