import { join } from 'node:path';
import { Level } from 'level';
import { pinPrefix, reasonOfKey } from './database-keys.ts';
import { afterPrefix } from './database.ts';

/**
 * Returns the reason of every pin in a cache that no process has open. Must run as the cache's owner, because LevelDB
 * creates a new log file on open. Does not repair a corrupt index.
 * @throws errors from `level`, including when the index does not exist
 */
export async function readPinReasons(cachePath: string): Promise<string[]> {
  const options = { keyEncoding: 'view', createIfMissing: false };
  const level = new Level<Uint8Array, Uint8Array>(join(cachePath, 'index'), options);
  try {
    await level.open();
    return (await level.keys({ gte: pinPrefix, lt: afterPrefix(pinPrefix) }).all()).map(reasonOfKey);
  } finally {
    await level.close();
  }
}
