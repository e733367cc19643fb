import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { syncDirectory } from '@quarry/runtime';
import type { Logger } from '@quarry/runtime';
import type { Database } from './database.ts';
import { findOlderFormat, markFormat, namesIn } from './cache-directory.ts';
import type { CacheDirectory } from './cache-directory.ts';

/**
 * Deletes all packs, images and pins if the cache has an older format. The caller must hold the cache lock. The FORMAT
 * file is updated last, so the next startup retries an attempt that failed or was killed. The list of external image
 * directories is preserved, so that the cache's image files there are later deleted like any other leftovers.
 */
export async function emptyOlderCache(
  directory: CacheDirectory,
  database: Pick<Database, 'clear' | 'reopen'>,
  { logger, onEmptied }: { readonly logger: Logger; readonly onEmptied: (() => Promise<void>) | undefined },
): Promise<void> {
  const older = await findOlderFormat(directory.path);
  if (!older) return;
  logger.warn('the cache has an older format; deleting its images and pins and starting with an empty cache', {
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
