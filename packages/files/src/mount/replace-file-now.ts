import { renameSync, rmSync, writeFileSync } from 'node:fs';

/**
 * Like `replaceFile`, but synchronous and without fsync. Does not follow symbolic links that the daemon may have
 * planted.
 */
export function replaceFileNow(path: string, text: string, mode: number): void {
  const tempPath = `${path}.new`;
  rmSync(tempPath, { force: true });
  writeFileSync(tempPath, text, { mode, flag: 'wx' });
  renameSync(tempPath, path);
}
