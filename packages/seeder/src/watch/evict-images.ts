import type { PackCache } from '@quarry/content';
import type { WatchTable } from '../watch-table.ts';
import type { SeedService } from './seed-service.ts';

interface EvictDeps {
  readonly cache: Pick<PackCache, 'evict'>;
  readonly table: Pick<WatchTable, 'evict'>;
  readonly seedService: Pick<SeedService, 'releaseImage'>;
}

const REASON = 'the cache is full, and the raw image of a public image needs the space. Raise cache.maxBytes';

/**
 * Frees `missingBytes` for an operator's raw image by evicting unprotected data first, and then community images. Does
 * nothing if the two together would not free enough.
 */
export async function evictImages({ cache, table, seedService }: EvictDeps, missingBytes: number): Promise<void> {
  const { keptBytes, protectedBytes } = await cache.evict(Infinity); // evicts nothing, only reports usage
  const ofUsersBytes = missingBytes - (keptBytes - protectedBytes);
  const evicted = table.evict(ofUsersBytes, REASON);
  if (ofUsersBytes > 0 && evicted.length === 0) return;
  for (const ref of evicted) seedService.releaseImage(ref);
  await cache.evict(Math.max(0, keptBytes - missingBytes));
}
