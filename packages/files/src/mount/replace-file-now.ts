import { renameSync, rmSync, writeFileSync } from 'node:fs';

/** Like `replaceFile`, for callers that cannot wait for a promise. It follows no link that the daemon has planted. */
export function replaceFileNow(path: string, text: string, options: { mode: number; flush: boolean }): void {
  const beside = `${path}.new`;
  rmSync(beside, { force: true });
  writeFileSync(beside, text, { ...options, flag: 'wx' });
  renameSync(beside, path);
}
