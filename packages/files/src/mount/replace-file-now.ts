import { renameSync, rmSync, writeFileSync } from 'node:fs';

/**
 * Like `replaceFile`, but synchronous and without fsync. Does not follow symbolic links that the daemon may have
 * planted.
 */
export function replaceFileNow(path: string, text: string, mode: number): void {
  const beside = `${path}.new`;
  rmSync(beside, { force: true });
  writeFileSync(beside, text, { mode, flag: 'wx' });
  renameSync(beside, path);
}
