import type { PeerId } from '@quarry/content';
import type { SignRequest } from '@quarry/download';
import type { MissFacts, MissRequest } from '../misses/decide-miss.ts';
import type { MissHistory } from '../misses/miss-history.ts';
import { isPrivate, type WatchedImage } from '../watch-state.ts';
import { describeWait, type WaitDeps } from './describe-wait.ts';

export interface MissFactsDeps extends WaitDeps {
  readonly history: MissHistory;
  /** Whether the seeder builds raw images, without which no host can prepare a disk. */
  readonly buildsRawImages: boolean;
  /** See `MissFacts.limitBytesPerSecond`. */
  readonly originLimit: () => number;
}

export function missRequestOf({ kind, canReadOrigin = false, prepareWithinMs }: SignRequest): MissRequest {
  return { canReadOrigin, isEvicted: kind === 'refill', isUnshelve: prepareWithinMs !== undefined };
}

/** Records a download's poll, and returns the facts for `decideMiss`. */
export function gatherMissFacts(
  deps: MissFactsDeps,
  request: SignRequest,
  image: WatchedImage,
  peer: PeerId,
): MissFacts {
  const { queue, signing, history } = deps;
  const { ref, imageBytes } = image;
  // Ask what would happen if the download waited, because that shortens the wait for an offer.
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
    hasWaiters: ['signature', 'chunks'].includes(queue.waiters.find(ref)),
    prepareWithinMs,
    aheadBytes,
    limitBytesPerSecond: deps.originLimit(),
  };
}
