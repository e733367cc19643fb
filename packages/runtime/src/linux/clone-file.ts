/** Copy-on-write clones (reflinks) of entire files. Writing to either file unshares the block. See ioctl_ficlone(2). */
import { constants } from 'node:fs';
import { open, type FileHandle } from 'node:fs/promises';
import { tryIoctl } from './libc.ts';
import { listSharedRuns } from './list-extents.ts';

const FICLONE = 0x4004_9409;
const O_TMPFILE = 0o2000_0000 | constants.O_DIRECTORY;

/** Creates an unnamed file in the directory, which other programs cannot find. It is deleted when it is closed. */
export function openNamelessFile(directory: string): Promise<FileHandle> {
  return open(directory, O_TMPFILE | constants.O_RDWR, 0o600);
}

/**
 * Creates an unnamed clone of the file in the directory. Resolves to undefined if the directory's file system cannot
 * share blocks with the file.
 * @throws system errors from accessing the directory
 */
export async function openClone({ fd }: FileHandle, directory: string): Promise<FileHandle | undefined> {
  const clone = await openNamelessFile(directory);
  if (await tryIoctl(clone.fd, FICLONE, fd)) return clone;
  await clone.close();
  return undefined;
}

/**
 * Returns whether two files on XFS have the same size and share the same blocks at the same offsets, which implies
 * identical contents. Flushes both files, but reads no data.
 */
export async function sharesAllBlocks(file: FileHandle, other: FileHandle): Promise<boolean> {
  const runs = await listSharedRuns(file.fd);
  const otherRuns = await listSharedRuns(other.fd);
  const [stats, otherStats] = await Promise.all([file.stat(), other.stat()]);
  if (stats.dev !== otherStats.dev || stats.size !== otherStats.size) return false;
  return runs !== undefined && runs.length === otherRuns?.length && runs.every((field, i) => field === otherRuns[i]);
}
