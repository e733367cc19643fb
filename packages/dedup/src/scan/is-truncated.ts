import { open } from 'node:fs/promises';
import { findFormats, measureQcow2 } from '@quarry/content';

/**
 * Whether an image is a qcow2 file whose tables are invalid or point beyond its end. Most Glance stores cannot seek, so
 * without a local `path`, only the tables within `head` are checked.
 */
export async function isTruncatedQcow2(head: Buffer, imageBytes: number, path: string | undefined): Promise<boolean> {
  if (!findFormats(head).includes('qcow2')) return false;
  await using file = path === undefined ? undefined : await open(path);
  const read = async (position: number, length: number): Promise<Buffer> =>
    file
      ? (await file.read(Buffer.alloc(length), 0, length, position)).buffer
      : head.subarray(position, position + length);
  return (await measureQcow2(read, imageBytes)) === undefined;
}
