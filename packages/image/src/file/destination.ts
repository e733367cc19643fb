import type { BigIntStats, Stats } from 'node:fs';
import { lstat, stat, statfs } from 'node:fs/promises';
import { dirname } from 'node:path';
import { errorCode, formatBytes, messageOf } from '@quarry/runtime';
import { ImageError } from '../image-error.ts';
import { followLinks, type FollowedPath } from './follow-links.ts';

/**
 * Resolves to the status of the destination, or to undefined if it does not exist yet. Follows symbolic links.
 * @throws ImageError IMAGE_DESTINATION_UNUSABLE
 */
export async function statDestination(destination: string): Promise<BigIntStats | undefined> {
  try {
    return await stat(destination, { bigint: true });
  } catch (cause) {
    if (errorCode(cause) === 'ENOENT') return undefined;
    throw destinationFailure(destination, 'checking it', cause);
  }
}

/**
 * Follows the links in the path of a destination that exists, if only as a link.
 * @throws ImageError IMAGE_DESTINATION_UNUSABLE
 */
export async function followDestination(destination: string): Promise<FollowedPath> {
  try {
    return await followLinks(destination);
  } catch (cause) {
    // The name exists, so ENOENT means a link without a target. It gets the same advice as a loop of links.
    throw destinationFailure(destination, 'checking it', errorCode(cause) === 'ENOENT' ? systemError('ELOOP') : cause);
  }
}

/**
 * Resolves the destination, and returns the status of an existing file. Follows symbolic links, like `cp`.
 * @throws ImageError IMAGE_DESTINATION_EXISTS, IMAGE_DESTINATION_UNUSABLE
 */
export async function findDestination(
  destination: string,
  mayOverwrite: boolean,
): Promise<{ readonly path: string; readonly replaced: Stats | undefined }> {
  const fail = (cause: unknown): never => {
    throw destinationFailure(destination, 'checking it', cause);
  };
  const named = await lstat(destination).catch((cause: unknown) => {
    return errorCode(cause) === 'ENOENT' ? undefined : fail(cause);
  });
  if (!named) {
    await followLinks(dirname(destination)).catch(fail);
    return { path: destination, replaced: undefined };
  }
  const { path, stats } = await followDestination(destination);
  if (stats.isDirectory()) fail(systemError('EISDIR'));
  if (!stats.isFile()) fail(systemError('EINVAL'));
  if (!mayOverwrite) throw destinationExists(destination);
  return { path, replaced: stats };
}

function systemError(code: string): Error {
  return Object.assign(new Error(code), { code });
}

/** Refuses before anything is written: a full disk also stops the guests and programs that write there. */
export async function checkRoom(destination: string, neededBytes: number): Promise<void> {
  const free = await statfs(dirname(destination)).catch((cause: unknown) => {
    throw destinationFailure(destination, 'checking its file system', cause);
  });
  const freeBytes = free.bavail * free.bsize;
  if (neededBytes <= freeBytes || free.blocks === 0) return; // some file systems do not say how large they are
  const message = `${destination} needs ${formatBytes(neededBytes)}, but its file system has only ${formatBytes(freeBytes)} free. Free some space, or choose another file system`;
  throw new ImageError('IMAGE_NO_SPACE', message, { details: { destination, neededBytes, freeBytes } });
}

export function destinationExists(destination: string): ImageError {
  const message = `${destination} exists. To replace it, use --overwrite`;
  return new ImageError('IMAGE_DESTINATION_EXISTS', message, { details: { destination } });
}

const ADVICE: Readonly<Record<string, string>> = {
  EISDIR: 'it is a directory. Name a file in it',
  ENOTDIR: 'a part of the path is not a directory',
  ELOOP: 'it is a link that leads to no file. Remove the link, or name the file',
  EACCES: 'this user may not write there',
  EPERM: 'this user may not write there',
  EROFS: 'the file system is read-only',
  EFBIG: 'the file is too large for this file system',
  EINVAL: 'it is not a regular file',
};

/** Turns an error of the file system into an ImageError with advice. An ImageError stays as it is. */
export function destinationFailure(destination: string, doing: string, cause: unknown): ImageError {
  if (cause instanceof ImageError) return cause;
  const systemCode = errorCode(cause);
  const details = { destination, systemCode };
  if (systemCode === 'ENOSPC' || systemCode === 'EDQUOT') {
    const message = `the disk is full, so ${destination} cannot be written. Free some space on its file system`;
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
