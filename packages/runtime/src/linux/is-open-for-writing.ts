/**
 * Detects writers by requesting a read lease, which the kernel refuses while any process can write to the file. See
 * "Leases" in fcntl(2).
 */
import { constants } from 'node:os';
import { errorCode } from '../coded-error.ts';
import { callLibc } from './libc.ts';

const FCNTL = 'int fcntl(int, int, int)';
export const F_SETSIG = 10;
export const F_SETLEASE = 1024;
const F_RDLCK = 0;
const F_UNLCK = 2;

/**
 * Returns whether any process has a writable descriptor or mapping for this file. `fd` must be read-only.
 * @throws Error with the system error `code`: EACCES if the file belongs to another user
 */
export function isOpenForWriting(fd: number): boolean {
  // If another process opens the file during the lease, the kernel sends a signal. The default signal would terminate
  // this process, so use SIGURG.
  callLibc(FCNTL, fd, F_SETSIG, constants.signals.SIGURG);
  try {
    callLibc(FCNTL, fd, F_SETLEASE, F_RDLCK);
  } catch (error) {
    if (errorCode(error) === 'EAGAIN') return true;
    throw error;
  }
  callLibc(FCNTL, fd, F_SETLEASE, F_UNLCK);
  return false;
}
