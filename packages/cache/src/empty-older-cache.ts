import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { syncDirectory } from '@quarry/runtime';
import type { Logger } from '@quarry/runtime';
import type { Database } from './database.ts';
import { findOlderFormat, markFormat, namesIn } from './cache-directory.ts';
import type { CacheDirectory } from './cache-directory.ts';

/**
 * Deletes all packs, images and pins if the cache has an older format. The caller holds the lock. The format changes
 * last, so the next start repeats an attempt that failed or was killed. The list of other directories stays, so that
 * the cache removes its image files there like any leftovers.
 */
export async function emptyOlderCache(
  directory: CacheDirectory,
  database: Pick<Database, 'clear' | 'reopen'>,
  { logger, onEmptied }: { readonly logger: Logger; readonly onEmptied: (() => Promise<void>) | undefined },
): Promise<void> {
  const older = await findOlderFormat(directory.path);
  if (!older) return;
  logger.warn('the cache has an older format. Quarry deletes its images and pins, and starts with an empty one', {
    ...older,
  });
  await database.clear();
  await database.reopen();
  for (const folder of [directory.packs, directory.images]) {
    for (const name of await namesIn(folder)) await rm(join(folder, name), { recursive: true, force: true });
    await syncDirectory(folder);
  }
  await rm(`${directory.index}.damaged`, { recursive: true, force: true });
  await onEmptied?.();
  await markFormat(directory);
}
