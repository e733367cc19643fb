import { chmodSync, lstatSync, readdirSync } from 'node:fs';
import { join } from 'node:path';

/**
 * Sets a file, or a directory and everything in it, to mode 0755 if its owner can execute it and to 0644 otherwise. An
 * artifact then depends neither on the umask of the build nor on that of the checkout. Symlinks are left alone.
 */
export function normalizeModes(path: string): void {
  const found = lstatSync(path);
  if (found.isSymbolicLink()) return;
  const mode = found.mode & 0o100 ? 0o755 : 0o644;
  if ((found.mode & 0o7777) !== mode) chmodSync(path, mode);
  if (found.isDirectory()) for (const name of readdirSync(path)) normalizeModes(join(path, name));
}
