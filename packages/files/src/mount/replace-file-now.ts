import { renameSync, rmSync, writeFileSync } from 'node:fs';

/** Like `replaceFile`, but without a promise and without a sync. It follows no link that the daemon has planted. */
export function replaceFileNow(path: string, text: string, mode: number): void {
  const beside = `${path}.new`;
  rmSync(beside, { force: true });
  writeFileSync(beside, text, { mode, flag: 'wx' });
  renameSync(beside, path);
}
