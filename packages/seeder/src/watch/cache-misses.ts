/** Gathers the facts for `decideMiss` from the seeder's queue, and carries out a decision that the download streams. */
import type { ImageRef, PeerId } from '@quarry/content';
import type { SignRequest } from '@quarry/download';
import { decideMiss, type MissFacts } from '../misses/decide-miss.ts';
import type { MissHistory } from '../misses/miss-history.ts';
import { isPrivate, type WatchedImage } from '../watch-state.ts';
import { describeWait, type WaitDeps } from './describe-wait.ts';
import type { Verdict } from './show-image.ts';

export interface CacheMissDeps extends WaitDeps {
  readonly history: MissHistory;
  /** Whether the seeder builds raw images, without which no host can prepare a disk. */
  readonly buildsRawImages: boolean;
  /** See `MissFacts.limitBytesPerSecond`. */
  readonly originLimit: () => number;
  readonly readInBackground: (ref: ImageRef) => void;
  /** Tells the queue that the host reads the image from Glance itself. */
  readonly leave: () => void;
}

const DEFERRED: Verdict = { state: 'working', reason: '' };
const NOT_CACHED: Verdict = {
  state: 'refused',
  reason: 'the image is not cached, and waiting for a seeder would gain nothing',
  obstacle: 'not-cached',
};
const OVERLOADED: Verdict = {
  state: 'refused',
  reason: 'too much data is queued ahead of the image, so Glance is faster',
  obstacle: 'busy',
};

/** Returns the response to a download of an unsigned image, or undefined if the download waits for the signature. */
export function answerMiss(
  deps: CacheMissDeps,
  request: SignRequest,
  image: WatchedImage,
  peer: PeerId,
): Verdict | undefined {
  const decision = decideMiss(gatherFacts(deps, request, image, peer));
  if (decision === 'wait') return undefined;
  if (decision === 'defer') return DEFERRED;
  deps.history.noteDirect(image.ref, peer);
  deps.leave();
  if (decision === 'stream-and-seed') deps.readInBackground(image.ref);
  return decision === 'overloaded' ? OVERLOADED : NOT_CACHED;
}

function gatherFacts(deps: CacheMissDeps, request: SignRequest, image: WatchedImage, peer: PeerId): MissFacts {
  const { queue, signing, history } = deps;
  const { ref, imageBytes } = image;
  const awaited = { ...image, isAwaited: true };
  const { aheadBytes = 0, storeBytes = 0 } = describeWait(deps, awaited);
  const isOffered = queue.offers.find(ref).length > 0 || queue.offers.isExpected(awaited);
  const prepareWithinMs = deps.buildsRawImages ? request.prepareWithinMs : undefined;
  const isUncachedUnshelve = prepareWithinMs !== undefined && !isOffered;
  return {
    ...history.poll({ ref, peer, isUncachedUnshelve, workedBytes: signing.workedBytes() }),
    imageBytes,
    isPublic: !isPrivate(image),
    isOffered,
    isBeingRead: storeBytes > 0,
    isAwaited: ['signature', 'chunks'].includes(queue.waiters.find(ref)),
    prepareWithinMs,
    aheadBytes,
    limitBytesPerSecond: deps.originLimit(),
  };
}
