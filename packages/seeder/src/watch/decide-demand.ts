import type { Demand } from '../signing/signing-port.ts';
import { isPrivate, type WatchedImage } from '../watch-state.ts';
import type { Wait } from './waiters.ts';

export interface DemandFacts {
  readonly image: Pick<WatchedImage, 'dedupScope' | 'isRequested' | 'isAwaited' | 'needsBackgroundRead'>;
  readonly wait: Wait;
  /** Whether the Glance store has already sent part of the image. */
  readonly hasStarted: boolean;
  /** Whether `watch.hours` allows a read now. */
  readonly isWithinHours: boolean;
  /** Whether the image has offers, and the current attempt will try all of them before reading the Glance store. */
  readonly triesAllOffers: boolean;
  /** Whether the image is read in the background only once a host has capacity for a replica. */
  readonly needsReplicaHost: boolean;
}

/**
 * Returns the current demand for an image, which determines whether the seeder reads it from the Glance store and
 * whether it can evict other chunks. A private image is read either for a waiting host or in the background.
 */
export function decideDemand(facts: DemandFacts): Demand {
  const { image, wait, hasStarted, isWithinHours, triesAllOffers, needsReplicaHost } = facts;
  if (!isPrivate(image) || wait === 'chunks') return 'kept';
  // Finish a started read even if the waiting host has disappeared without sending `leave`. Such a host has not fallen
  // back to the Glance store, so its user will retry and need the image.
  if (wait === 'signature' || (hasStarted && image.isAwaited)) return 'awaited';
  if (!isWithinHours && !hasStarted) return 'none';
  if (image.needsBackgroundRead) return 'expected';
  if (wait === 'ended') return 'none';
  if (wait === 'replica') return 'kept';
  return needsReplicaHost || (image.isRequested && !triesAllOffers) ? 'none' : 'speculative';
}
