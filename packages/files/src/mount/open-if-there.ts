/**
 * A `chmod -R` revokes the FUSE server's access until `quarry-node` restarts. These helpers tolerate that, so that a
 * read that can wait does not fail.
 */
import { constants, lstatSync, openSync } from 'node:fs';
import { errorCode } from '@quarry/runtime';

/**
 * Opens a regular file, or returns undefined if it is missing or inaccessible. Does not follow symbolic links or block
 * on a FIFO.
 */
export function openIfThere(path: string): number | undefined {
  try {
    if (lstatSync(path, { throwIfNoEntry: false })?.isFile() !== true) return undefined;
    return openSync(path, constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK);
  } catch (error) {
    if (errorCode(error) === 'ENOENT' || errorCode(error) === 'EACCES') return undefined;
    throw error;
  }
}

/** Whether the file is known to be missing. Returns false if the directory is inaccessible. */
export function isMissing(path: string): boolean {
  try {
    return lstatSync(path, { throwIfNoEntry: false }) === undefined;
  } catch (error) {
    if (errorCode(error) === 'EACCES') return false;
    throw error;
  }
}
