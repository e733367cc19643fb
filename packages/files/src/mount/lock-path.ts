import { closeSync, constants, fstatSync, openSync, rmSync } from 'node:fs';
import { errorCode } from '@quarry/runtime';
import { tryLock } from '@quarry/runtime/linux';
import { mountFilePath } from '../protocol/lazy-protocol.ts';
import { MountError } from './kept-mount.ts';

const { O_CREAT, O_NOFOLLOW, O_NONBLOCK, O_WRONLY } = constants;

/**
 * Lets only one command at a time begin a mount at `path`. A second one would replace or free the disk of the first.
 * The lock is a file in the directory of the daemon's socket, where no local user can take it.
 * @throws MountError MOUNT_EXISTS
 */
export function lockPath(directory: string, path: string): Disposable | undefined {
  const file = mountFilePath(directory, path, 'lock');
  let fd: number;
  try {
    fd = openSync(file, O_WRONLY | O_CREAT | O_NOFOLLOW | O_NONBLOCK, 0o600);
  } catch (error) {
    // Without the directory no daemon runs, and the first request reports that. A container can have it read-only.
    if (errorCode(error) === 'ENOENT' || errorCode(error) === 'EROFS') return undefined;
    throw error;
  }
  if (!tryLock(fd) || fstatSync(fd).nlink === 0) {
    closeSync(fd);
    throw new MountError(
      'MOUNT_EXISTS',
      `another "quarry mount" is starting at ${path}. End it, or choose another path`,
    );
  }
  return {
    [Symbol.dispose]() {
      rmSync(file, { force: true });
      closeSync(fd);
    },
  };
}
