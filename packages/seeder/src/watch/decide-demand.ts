import type { Demand } from '../signing/signing-port.ts';
import { isPrivate, type WatchedImage } from '../watch-state.ts';
import type { Wait } from './waiters.ts';

export interface DemandFacts {
  readonly image: Pick<WatchedImage, 'dedupScope' | 'isRequested' | 'isAwaited'>;
  readonly wait: Wait;
  /** Whether the store has sent a part of the image. */
  readonly hasBegun: boolean;
  /** Whether `watch.hours` allows a read now, and no seeder has read the image unasked before. */
  readonly mayRead: boolean;
  /** Whether the image has offers, and the running attempt tries all of them before it reads the store. */
  readonly triesAllOffers: boolean;
  /** Whether the image is read unasked only when a host has room for it. */
  readonly needsPlace: boolean;
}

/** Decides what a read of the store may cost now. A private image is read for a waiting host, or once unasked. */
export function decideDemand({ image, wait, hasBegun, mayRead, triesAllOffers, needsPlace }: DemandFacts): Demand {
  if (!isPrivate(image) || wait === 'chunks') return 'kept';
  // A host that has gone without a word does not read the store either, and its user will try again.
  if (wait === 'signature' || (hasBegun && image.isAwaited)) return 'awaited';
  if (wait === 'ended' || !(mayRead || hasBegun)) return 'none';
  if (wait === 'replica') return 'kept';
  return needsPlace || (image.isRequested && !triesAllOffers) ? 'none' : 'speculative';
}
