/** File locks that interoperate with Python's `fcntl.lockf`. See "Advisory record locking" in fcntl(2). */
import { errorCode } from '../coded-error.ts';
import { callLibc } from './libc.ts';

const COMMANDS = { process: 6, descriptor: 37 };
const F_WRLCK = 1;
const FLOCK_BYTES = 32;

/**
 * Tries to lock an entire file that is open for writing. Returns false if another owner holds the lock. A `process`
 * lock (F_SETLK) is released when the process closes any descriptor for the file, whereas a `descriptor` lock
 * (F_OFD_SETLK) is released only when `fd` is closed.
 * @throws Error with the system error `code`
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
