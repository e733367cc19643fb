/** Clones of whole files. A write to either file ends the sharing of that block. See ioctl_ficlone(2). */
import { constants } from 'node:fs';
import { open, type FileHandle } from 'node:fs/promises';
import { tryIoctl } from './libc.ts';
import { listSharedRuns } from './list-extents.ts';

const FICLONE = 0x4004_9409;
const O_TMPFILE = 0o2000_0000 | constants.O_DIRECTORY;

/** A new file in the directory that has no name, so no other program finds it. It ends when it is closed. */
export function openNamelessFile(directory: string): Promise<FileHandle> {
  return open(directory, O_TMPFILE | constants.O_RDWR, 0o600);
}

/**
 * Resolves to a nameless clone in the directory. Undefined if its file system cannot share blocks with the file.
 * @throws the system's errors of the directory
 */
export async function openClone({ fd }: FileHandle, directory: string): Promise<FileHandle | undefined> {
  const clone = await openNamelessFile(directory);
  if (await tryIoctl(clone.fd, FICLONE, fd)) return clone;
  await clone.close();
  return undefined;
}

/**
 * Whether two files on XFS have the same size, and the same blocks at the same offsets. They then have the same bytes.
 * Flushes both, and reads no data.
 */
export async function sharesAllBlocks(file: FileHandle, other: FileHandle): Promise<boolean> {
  const runs = await listSharedRuns(file.fd);
  const otherRuns = await listSharedRuns(other.fd);
  const [stats, otherStats] = await Promise.all([file.stat(), other.stat()]);
  if (stats.dev !== otherStats.dev || stats.size !== otherStats.size) return false;
  return runs !== undefined && runs.length === otherRuns?.length && runs.every((field, i) => field === otherRuns[i]);
}
