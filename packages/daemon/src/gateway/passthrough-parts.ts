import type { ImageService, PreparedDisks } from '@quarry/gateway';
import { createDiskGuard } from '@quarry/nova/host';
import type { Clock } from '@quarry/runtime';
import type { PassthroughSettings } from '../common/standby-protocol.ts';

export interface PassthroughParts {
  readonly images: ImageService;
  readonly preparedDisks?: PreparedDisks | undefined;
}

/** Stands in for a node, so that a gateway passes all requests on to Glance. */
export function createPassthroughParts(
  clock: Clock,
  settings: PassthroughSettings,
  limit: ImageService['limit'],
): PassthroughParts {
  const refuse = (): Promise<never> => Promise.reject(new Error('the node does not run'));
  return {
    preparedDisks: createDiskGuard(clock, settings),
    images: {
      open: refuse,
      ingest: refuse,
      async forget() {}, // the seeders notice the deletion in Glance
      limit,
    },
  };
}
