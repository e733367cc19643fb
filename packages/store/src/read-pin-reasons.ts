import { join } from 'node:path';
import { Level } from 'level';
import { pinPrefix, reasonOfKey } from './database-keys.ts';
import { afterPrefix } from './database.ts';

/**
 * The reasons of the pins in a store that no process has open. Call it as the owner of the store, because LevelDB
 * starts a new log. Repairs nothing.
 * @throws the error of `level`, also if there is no index
 */
export async function readPinReasons(storePath: string): Promise<string[]> {
  const options = { keyEncoding: 'view', createIfMissing: false };
  const level = new Level<Uint8Array, Uint8Array>(join(storePath, 'index'), options);
  try {
    await level.open();
    return (await level.keys({ gte: pinPrefix, lt: afterPrefix(pinPrefix) }).all()).map(reasonOfKey);
  } finally {
    await level.close();
  }
}
