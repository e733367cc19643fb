/**
 * See landlock(7). Only version 1 of its interface is used (Linux 5.13), so the sandbox is the same on all kernels.
 * The filter of system calls covers what later versions add: truncation, sockets, ioctl and signals.
 */
import { existsSync } from 'node:fs';
import { EXECUTE, READ_FILE, restrictThread, WRITE_FILE } from './landlock.ts';

/** The 13 rights of version 1. Each is denied unless a rule grants it. */
const ALL_RIGHTS = 0x1fffn;

/** Not all of /usr, because /usr/local/etc and /usr/src can contain the keys of a daemon. */
const SYSTEM_PATHS = [
  '/bin',
  '/lib',
  '/lib64',
  '/usr/bin',
  '/usr/lib',
  '/usr/lib64',
  '/usr/local/lib',
  '/usr/local/lib64',
  '/etc/ld.so.cache',
  '/dev/urandom',
];

/**
 * Denies all other files to this thread and to the programs that it runs.
 * @throws as `restrictThread`
 */
export function restrictFiles(readable: readonly string[], writable: readonly string[]): void {
  const systemPaths = SYSTEM_PATHS.filter((path) => existsSync(path));
  restrictThread(ALL_RIGHTS, (grant) => {
    for (const path of [...systemPaths, ...readable]) grant(path, READ_FILE | EXECUTE);
    for (const path of ['/dev/null', ...writable]) grant(path, READ_FILE | WRITE_FILE);
  });
}
