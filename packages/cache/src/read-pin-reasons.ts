import { join } from 'node:path';
import { pinPrefix, reasonOfKey } from './database-keys.ts';
import { afterPrefix } from './database.ts';
import { createThreadedLevel } from './level-thread.ts';

/**
 * Returns the reason of every pin in a cache that no process has open. Must run as the cache's owner, because LevelDB
 * creates a new log file on open. Does not repair a corrupt index.
 * @throws errors from `level`, including when the index does not exist
 */
export async function readPinReasons(cachePath: string): Promise<string[]> {
  const level = createThreadedLevel(join(cachePath, 'index'));
  try {
    await level.open({ createIfMissing: false });
    return (await level.read({ gte: pinPrefix, lt: afterPrefix(pinPrefix) })).map(([key]) => reasonOfKey(key));
  } finally {
    await level.close();
  }
}
