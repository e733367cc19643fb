import type { ImageService, PreparedDisks } from '@quarry/gateway';
import { createDiskGuard } from '@quarry/nova/host';
import type { Clock } from '@quarry/runtime';
import type { PassthroughSettings } from '../common/standby-protocol.ts';

export interface PassthroughParts {
  readonly images: ImageService;
  readonly preparedDisks?: PreparedDisks | undefined;
}

/** Creates stand-ins for the node's components, which make a gateway forward all requests to Glance. */
export function createPassthroughParts(
  clock: Clock,
  settings: PassthroughSettings,
  limit: ImageService['limit'],
): PassthroughParts {
  const refuse = (): Promise<never> => Promise.reject(new Error('the node is not running'));
  return {
    preparedDisks: createDiskGuard(clock, settings),
    images: {
      open: refuse,
      ingest: refuse,
      async forget() {}, // the seeders detect the deletion in Glance
      limit,
    },
  };
}
