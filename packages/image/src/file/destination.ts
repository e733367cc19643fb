import type { Stats } from 'node:fs';
import { lstat, stat, statfs } from 'node:fs/promises';
import { dirname } from 'node:path';
import { errorCode, formatBytes, messageOf } from '@quarry/runtime';
import { ImageError } from '../image-error.ts';

/**
 * Resolves to the stats of the existing file that would be replaced, or to undefined if there is none. Symbolic links
 * are rejected, because a rename would replace the link rather than its target.
 * @throws ImageError IMAGE_DESTINATION_EXISTS, IMAGE_DESTINATION_UNUSABLE
 */
export async function checkDestination(destination: string, mayOverwrite: boolean): Promise<Stats | undefined> {
  const fail = (cause: unknown): never => {
    throw destinationFailure(destination, 'checking the path', cause);
  };
  await stat(dirname(destination)).catch(fail);
  const found = await lstat(destination).catch((cause) => (errorCode(cause) === 'ENOENT' ? undefined : fail(cause)));
  if (found?.isFile() === false || destination.endsWith('/')) {
    const message = `${destination} is not a regular file. Specify a file, or write to a disk with "quarry fetch IMAGE - | dd of=DISK bs=4M conv=fsync"`;
    throw new ImageError('IMAGE_DESTINATION_UNUSABLE', message, { details: { destination } });
  }
  if (found && !mayOverwrite) throw destinationExists(destination);
  return found;
}

/**
 * Checks for free space before anything is written, because filling the disk would also stop the guests and other
 * programs that write to it.
 */
export async function checkSpace(destination: string, neededBytes: number): Promise<void> {
  const free = await statfs(dirname(destination)).catch((cause: unknown) => {
    throw destinationFailure(destination, 'checking its file system', cause);
  });
  const freeBytes = free.bavail * free.bsize;
  if (neededBytes <= freeBytes || free.blocks === 0) return; // some file systems do not report their size
  const message = `${destination} needs ${formatBytes(neededBytes)}, but its file system has only ${formatBytes(freeBytes)} free. Free some space, or choose another file system`;
  throw new ImageError('IMAGE_NO_SPACE', message, { details: { destination, neededBytes, freeBytes } });
}

export function destinationExists(destination: string): ImageError {
  const message = `${destination} already exists. To replace it, use --overwrite`;
  return new ImageError('IMAGE_DESTINATION_EXISTS', message, { details: { destination } });
}

const ADVICE: Readonly<Record<string, string>> = {
  ENOTDIR: 'a component of the path is not a directory',
  EACCES: 'this user does not have write permission',
  EPERM: 'this user does not have write permission',
  EROFS: 'the file system is read-only',
  EFBIG: 'the file is too large for this file system',
};

/** Converts a file system error to an ImageError with an explanation. An ImageError is returned unchanged. */
export function destinationFailure(destination: string, doing: string, cause: unknown): ImageError {
  if (cause instanceof ImageError) return cause;
  const systemCode = errorCode(cause);
  const details = { destination, systemCode };
  if (systemCode === 'ENOSPC' || systemCode === 'EDQUOT') {
    const message = `cannot write ${destination} because the disk is full. Free some space on its file system`;
    return new ImageError('IMAGE_NO_SPACE', message, { details, cause, canRetry: true });
  }
  const advice =
    systemCode === 'ENOENT'
      ? `the directory ${dirname(destination)} does not exist`
      : (ADVICE[systemCode ?? ''] ?? messageOf(cause));
  return new ImageError('IMAGE_DESTINATION_UNUSABLE', `cannot write ${destination} (${doing}): ${advice}`, {
    details,
    cause,
  });
}
