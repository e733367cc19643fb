/** A `chmod -R` takes the server's rights until `quarry-node` restarts. That must not end a read that can wait. */
import { constants, lstatSync, openSync } from 'node:fs';
import { errorCode } from '@quarry/runtime';

/** Undefined if the file is missing or closed to this process. Follows no link, and does not wait for a pipe. */
export function openIfThere(path: string): number | undefined {
  try {
    if (lstatSync(path, { throwIfNoEntry: false })?.isFile() !== true) return undefined;
    return openSync(path, constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK);
  } catch (error) {
    if (errorCode(error) === 'ENOENT' || errorCode(error) === 'EACCES') return undefined;
    throw error;
  }
}

/** False if the directory is closed to this process. */
export function isMissing(path: string): boolean {
  try {
    return lstatSync(path, { throwIfNoEntry: false }) === undefined;
  } catch (error) {
    if (errorCode(error) === 'EACCES') return false;
    throw error;
  }
}
