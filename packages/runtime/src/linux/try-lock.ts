/** The locks that Python's `fcntl.lockf` takes. See lockf(3). */
import { errorCode } from '../coded-error.ts';
import { callLibc } from './libc.ts';

const F_TLOCK = 2;

/**
 * Locks a whole file that is open for writing. Returns false if another process has the lock. The lock ends when this
 * process closes any descriptor of the file.
 * @throws Error with the `code` of the system
 */
export function tryLock(fd: number): boolean {
  try {
    callLibc('int lockf(int, int, int64_t)', fd, F_TLOCK, 0);
    return true;
  } catch (error) {
    if (errorCode(error) === 'EAGAIN' || errorCode(error) === 'EACCES') return false;
    throw error;
  }
}
