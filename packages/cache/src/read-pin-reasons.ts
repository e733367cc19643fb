import { join } from 'node:path';
import { Level } from 'level';
import { pinPrefix, reasonOfKey } from './database-keys.ts';
import { afterPrefix } from './database.ts';

/**
 * The reasons of the pins in a cache that no process has open. Call it as the owner of the cache, because LevelDB
 * starts a new log. Repairs nothing.
 * @throws the error of `level`, also if there is no index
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
