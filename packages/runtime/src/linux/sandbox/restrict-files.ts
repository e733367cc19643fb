/**
 * See landlock(7). Only version 1 of its interface is used (Linux 5.13), so the sandbox is the same on all kernels.
 * The filter of system calls covers what later versions add: truncation, sockets, ioctl and signals.
 */
import { closeSync, existsSync, openSync } from 'node:fs';
import { callLibc } from '../libc.ts';

// Landlock's system calls have the same numbers on all architectures.
const CREATE_RULESET = 444;
const ADD_RULE = 445;
const RESTRICT_SELF = 446;
const RULE_PATH_BENEATH = 1;
const O_PATH = 0o1000_0000;

const EXECUTE = 1n;
const WRITE_FILE = 2n;
const READ_FILE = 4n;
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
 * Denies all other files to this thread and to the programs that it runs. Landlock also denies them the memory and
 * the descriptors of other processes. The thread must have set `no_new_privs`.
 * @throws Error with the `code` of the system: ENOSYS or ENOTSUP if the kernel has no Landlock
 */
export function restrictFiles(readable: readonly string[], writable: readonly string[]): void {
  const handled = BigUint64Array.of(ALL_RIGHTS);
  const ruleset = callLibc('long syscall(long, void *, size_t, long)', CREATE_RULESET, handled, handled.byteLength, 0);
  const systemPaths = SYSTEM_PATHS.filter((path) => existsSync(path));
  for (const path of [...systemPaths, ...readable]) grant(ruleset, path, READ_FILE | EXECUTE);
  for (const path of ['/dev/null', ...writable]) grant(ruleset, path, READ_FILE | WRITE_FILE);
  callLibc('long syscall(long, long, long)', RESTRICT_SELF, ruleset, 0);
  closeSync(ruleset);
}

function grant(ruleset: number, path: string, rights: bigint): void {
  const fd = openSync(path, O_PATH);
  // struct landlock_path_beneath_attr. The descriptor has 32 bits, and both architectures are little-endian.
  const rule = BigUint64Array.of(rights, BigInt(fd));
  callLibc('long syscall(long, long, long, void *, long)', ADD_RULE, ruleset, RULE_PATH_BENEATH, rule, 0);
  closeSync(fd);
}
