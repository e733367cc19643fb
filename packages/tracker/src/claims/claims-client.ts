import type { ImageKey, ImageReads, PackStore } from '@quarry/content';
import type { Clock, Random } from '@quarry/runtime';
import type { TrackerClient } from '../service.ts';

export interface ClaimsDeps {
  readonly clock: Clock;
  readonly random: Random;
  readonly store: Pick<PackStore, 'access'>;
  /** Whether the cluster has a limit on reads from the origin, for which a reader may have to wait. */
  readonly isLimited: () => boolean;
  /** No host publishes a deleted image, so this host does not wait for one. */
  readonly isDeleted: (image: ImageKey) => boolean;
}

export function createClaimsClient(_client: TrackerClient, _deps: ClaimsDeps): Pick<ImageReads, 'awaitTurn'> {
  throw new Error('not implemented');
}
