/**
 * What lies below a mounted file, and is left after a reboot. QEMU would take an empty file for a disk of zeros, so it is
 * a socket with the mode 0. An extended attribute names its disk, in case the daemon loses its data directory.
 */
import { constants, lstatSync, rmSync } from 'node:fs';
import { callLibc } from '@quarry/runtime/linux';

/** Only root can read and write this namespace. */
const ATTRIBUTE = 'trusted.quarry';
const NAME_BYTES = 64;

/** Replaces the file at `path`, unless it is a placeholder of root. `name` is that of the lazy file. */
export function createPlaceholder(path: string, name: string): void {
  // Before version 2.33, the C library has no function `mknod`.
  const SYS_mknodat = process.arch === 'x64' ? 259 : 33;
  const AT_FDCWD = -100;
  // The owner of the file can remove it from another mount namespace, also in /tmp. That ends the mount.
  if (!isPlaceholder(path) || lstatSync(path).uid !== 0) {
    rmSync(path, { force: true });
    callLibc('long syscall(long, long, str, long, long)', SYS_mknodat, AT_FDCWD, path, constants.S_IFSOCK, 0);
  }
  try {
    callLibc('int lsetxattr(str, str, str, size_t, int)', path, ATTRIBUTE, name, name.length, 0);
  } catch {
    // Not every file system has such attributes. The daemon's note is then the only record.
  }
}

/** The attribute still marks it after a `chmod -R` of its directory. */
export function isPlaceholder(path: string): boolean {
  const found = lstatSync(path, { throwIfNoEntry: false });
  return found?.isSocket() === true && ((found.mode & 0o777) === 0 || readPlaceholder(path) !== undefined);
}

/** The name of the lazy file that was last mounted at `path`. */
export function readPlaceholder(path: string): string | undefined {
  const name = Buffer.alloc(NAME_BYTES);
  try {
    callLibc('long lgetxattr(str, str, void *, size_t)', path, ATTRIBUTE, name, name.length);
    return name.toString();
  } catch {
    return undefined; // a new path has no placeholder
  }
}
