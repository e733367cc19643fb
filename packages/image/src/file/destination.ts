import type { BigIntStats, Stats } from 'node:fs';
import { lstat, readlink, stat, statfs } from 'node:fs/promises';
import { dirname, isAbsolute } from 'node:path';
import { errorCode, formatBytes, messageOf } from '@quarry/runtime';
import { ImageError } from '../image-error.ts';

/** Linux follows at most this many links in a path (path_resolution(7)). */
const MAX_LINKS = 40;
/** The type of /proc in statfs(2). */
const PROC_SUPER_MAGIC = 0x9fa0;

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
 * Resolves the destination, and returns the status of an existing file. Follows symbolic links, like `cp`.
 * @throws ImageError IMAGE_DESTINATION_EXISTS, IMAGE_DESTINATION_UNUSABLE
 */
export async function findDestination(
  destination: string,
  mayOverwrite: boolean,
): Promise<{ readonly path: string; readonly replaced: Stats | undefined }> {
  const failed = (cause: unknown): ImageError => destinationFailure(destination, 'checking it', cause);
  await refuseForeignLinks(destination);
  const named = await lstat(destination).catch((cause: unknown) => {
    if (errorCode(cause) === 'ENOENT') return undefined;
    throw failed(cause);
  });
  if (!named) {
    await stat(dirname(destination)).catch((cause: unknown) => {
      throw failed(cause);
    });
    return { path: destination, replaced: undefined };
  }
  if (!mayOverwrite && !named.isDirectory()) throw destinationExists(destination);
  const { path, stats } = await followLinks(destination).catch((cause: unknown) => {
    throw failed(errorCode(cause) === 'ENOENT' ? systemError('ELOOP') : cause);
  });
  if (named.isSymbolicLink()) refuseForeignLink(destination, named, stats); // it may be newer than the first check
  if (stats.isDirectory()) throw failed(systemError('EISDIR'));
  if (!stats.isFile()) throw failed(systemError('EINVAL'));
  return { path, replaced: stats };
}

/**
 * Follows links until the last part of the path is none. The kernel resolves the directories. `realpath` would drop
 * /proc/PID/root from the path of a container's file, and so name a file of the host.
 */
async function followLinks(given: string): Promise<{ readonly path: string; readonly stats: Stats }> {
  await stat(given); // the kernel refuses some links in shared directories (fs.protected_symlinks)
  let path = given;
  for (let followed = 0; followed <= MAX_LINKS; followed++) {
    const stats = await lstat(path);
    if (!stats.isSymbolicLink()) return { path, stats };
    // The kernel does not follow the text of such a link, so the text may name another file (symlink(7)).
    const { type } = await statfs(dirname(path));
    if (type === PROC_SUPER_MAGIC) throw new Error(`${path} is a link of /proc. Name the file itself`);
    path = await targetOf(path);
  }
  throw systemError('ELOOP');
}

/** `join` would drop `link/..` from the path, and so name another file. */
async function targetOf(link: string): Promise<string> {
  const target = await readlink(link);
  return isAbsolute(target) ? target : `${dirname(link)}/${target}`;
}

function systemError(code: string): Error {
  return Object.assign(new Error(code), { code });
}

/**
 * Root does not follow a link of another user to a file that is not that user's: the daemon could point it anywhere.
 * @throws ImageError IMAGE_DESTINATION_UNUSABLE
 */
export async function refuseForeignLinks(given: string): Promise<void> {
  const path = given.replace(/(?<=.)\/+$/, ''); // with a slash at the end, `lstat` would follow the link
  if (dirname(path) === path) return;
  await refuseForeignLinks(dirname(path));
  // A path that cannot be followed fails when it is opened.
  const [link, target] = await Promise.all([lstat(path), stat(path)]).catch(() => []);
  if (!link?.isSymbolicLink() || !target) return;
  refuseForeignLink(path, link, target);
  // The target may lead through further links. They form no loop, because `stat` has succeeded.
  await refuseForeignLinks(await targetOf(path));
}

function refuseForeignLink(path: string, link: Stats, target: Stats): void {
  if (process.getuid?.() !== 0 || link.uid === 0 || link.uid === target.uid) return;
  const message = `${path} is a link that belongs to user ${link.uid}. Root does not write through it: name its target`;
  throw new ImageError('IMAGE_DESTINATION_UNUSABLE', message, { details: { destination: path } });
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

/** Turns an error of the file system into an ImageError with advice. */
export function destinationFailure(destination: string, doing: string, cause: unknown): ImageError {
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
