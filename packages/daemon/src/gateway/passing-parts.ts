import type { ImageService, PreparedDisks } from '@quarry/gateway';
import { createDiskGuard } from '@quarry/nova/host';
import { createRateLimit, type Clock, type RateLimit } from '@quarry/runtime';
import type { PassingSettings } from '../common/standby-protocol.ts';

export interface PassingParts {
  readonly images: ImageService;
  readonly preparedDisks?: PreparedDisks | undefined;
}

/**
 * Stands in for a node, so that a gateway passes all requests on to Glance. No tracker grants these reads.
 * `findShare` resolves to the bytes per second that this host may read by itself.
 */
export function createPassingParts(
  clock: Clock,
  settings: PassingSettings,
  findShare: () => Promise<number>,
): PassingParts {
  let opening: Promise<RateLimit> | undefined;
  const refuse = (): Promise<never> => Promise.reject(new Error('the node does not run'));
  return {
    preparedDisks: createDiskGuard(clock, settings),
    images: {
      open: refuse,
      ingest: refuse,
      async forget() {}, // the seeders notice the deletion in Glance
      async *limit(bytes, options) {
        opening ??= findShare().then((bytesPerSecond) => createRateLimit(clock, bytesPerSecond));
        const limit = await opening;
        for await (const block of bytes) {
          await limit.take(block.length, options);
          yield block;
        }
      },
    },
  };
}
