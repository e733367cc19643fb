/** Locks that conflict with those of Python's `fcntl.lockf`. See "Advisory record locking" in fcntl(2). */
import { errorCode } from '../coded-error.ts';
import { callLibc } from './libc.ts';

const COMMANDS = { process: 6, descriptor: 37 };
const F_WRLCK = 1;
const FLOCK_BYTES = 32;

/**
 * Locks a whole file that is open for writing. Returns false if another owner has the lock. A lock of the `process`
 * (F_SETLK) ends when that closes any descriptor of the file. One of the `descriptor` (F_OFD_SETLK) ends only with `fd`.
 * @throws Error with the `code` of the system
 */
export function tryLock(fd: number, owner: 'process' | 'descriptor'): boolean {
  const wholeFile = Buffer.alloc(FLOCK_BYTES);
  wholeFile.writeInt16LE(F_WRLCK);
  try {
    callLibc('int fcntl(int, int, void *)', fd, COMMANDS[owner], wholeFile);
    return true;
  } catch (error) {
    if (errorCode(error) === 'EAGAIN' || errorCode(error) === 'EACCES') return false;
    throw error;
  }
}
