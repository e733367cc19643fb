/**
 * Restricts file access with landlock(7). Only ABI version 1 (Linux 5.13) is used, so the sandbox behaves the same on
 * all kernels. The seccomp filter covers what later versions add: truncation, sockets, ioctl and signals.
 */
import { existsSync } from 'node:fs';
import { EXECUTE, READ_FILE, restrictThread, WRITE_FILE } from './landlock.ts';

/** The 13 access rights of Landlock version 1. Each is denied unless a rule grants it. */
const ALL_RIGHTS = 0x1fffn;

/** /usr is not allowed as a whole, because /usr/local/etc and /usr/src can contain a daemon's keys. */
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
 * Restricts this thread and the programs it runs to the given files and the system paths.
 * @throws the errors of `restrictThread`
 */
export function restrictFiles(readable: readonly string[], writable: readonly string[]): void {
  const systemPaths = SYSTEM_PATHS.filter((path) => existsSync(path));
  restrictThread(ALL_RIGHTS, (grant) => {
    for (const path of [...systemPaths, ...readable]) grant(path, READ_FILE | EXECUTE);
    for (const path of ['/dev/null', ...writable]) grant(path, READ_FILE | WRITE_FILE);
  });
}
