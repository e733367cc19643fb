import { open, rm } from 'node:fs/promises';
import { pipeline } from 'node:stream/promises';
import type { Waiting } from '@quarry/runtime';

/** As qemu-img and Nova create their files. */
const MODE = 0o644;
const BUFFER_BYTES = 2 ** 20;
/** While data arrives, the disk writes what has come before. Little is left to write at the end. */
const SYNC_BYTES = 16 * 2 ** 20;

/** Creates a file, and writes it to the disk. Rejects if the file exists. Leaves no incomplete file behind. */
export async function writeNewFile(path: string, bytes: AsyncIterable<Uint8Array>, { signal }: Waiting): Promise<void> {
  const handle = await open(path, 'wx', MODE);
  async function* syncing(): AsyncGenerator<Uint8Array> {
    let unsyncedBytes = 0;
    for await (const part of bytes) {
      yield part;
      unsyncedBytes += part.length;
      if (unsyncedBytes < SYNC_BYTES) continue;
      unsyncedBytes = 0;
      handle.datasync().catch(() => {}); // the last one reports errors
    }
  }
  try {
    const file = handle.createWriteStream({ highWaterMark: BUFFER_BYTES, flush: true });
    await (signal ? pipeline(syncing, file, { signal }) : pipeline(syncing, file));
  } catch (error) {
    await rm(path, { force: true });
    throw error;
  }
}

/** Writes a file, or the names in a directory, to the disk. */
export async function sync(path: string): Promise<void> {
  await using handle = await open(path, 'r');
  await handle.sync();
}
