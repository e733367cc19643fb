import { execFileSync } from 'node:child_process';
import { closeSync, openSync } from 'node:fs';
import { mkdir, writeFile } from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import { join } from 'node:path';
import { imageRef } from '@quarry/content';
import { systemClock } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { createDirectoryOrigin } from '../src/index.ts';
import { makeScratchDirectory } from './support/scratch.ts';

/**
 * Makes file system calls on the `share` directory open a FIFO first. The open blocks a thread in the kernel, just as
 * an unresponsive file server would.
 */
function letShareHang(): void {
  const files = process.getBuiltinModule('node:fs/promises');
  const { readdir, realpath } = files;
  const hanging =
    (call: (path: string, options: never) => Promise<unknown>) => async (path: string, options: never) => {
      if (path.endsWith('/share')) await (await files.open(`${path}.fifo`)).close();
      return await call(path, options);
    };
  // Patch the built-in module directly. Test files share a module cache, so `vi.mock` would miss modules that are
  // already loaded.
  const replace = (calls: object): void => {
    Object.assign(files, calls);
    syncBuiltinESMExports();
  };
  replace({ readdir: hanging(readdir), realpath: hanging(realpath) });
  onTestFinished(() => replace({ readdir, realpath }));
}

test('keeps serving other directories while one hangs, and reads that directory again once it recovers', async () => {
  const scratch = await makeScratchDirectory();
  onTestFinished(() => scratch.remove());
  const share = join(scratch.path, 'share');
  await mkdir(share);
  await writeFile(join(share, 'a.raw'), 'a');
  execFileSync('mkfifo', [`${share}.fifo`]);
  onTestFinished(() => closeSync(openSync(`${share}.fifo`, 'r+')));
  const originOf = (directory: string, idleTimeoutMs = 60_000) =>
    createDirectoryOrigin({ clock: systemClock }, { directory, idleTimeoutMs });

  letShareHang();
  const hung = originOf(share, 1);
  for (let i = 0; i < 8; i += 1) {
    await expect(Array.fromAsync(hung.list())).rejects.toMatchObject({ code: 'ORIGIN_STALLED' });
    await expect(hung.describe(imageRef('a.raw'))).rejects.toMatchObject({ code: 'ORIGIN_STALLED' });
  }
  await writeFile(join(scratch.path, 'b.raw'), 'b');
  expect(await originOf(scratch.path).describe(imageRef('b.raw'))).toMatchObject({ imageBytes: 1 });

  const writer = openSync(`${share}.fifo`, 'r+');
  onTestFinished(() => closeSync(writer));
  expect(await Array.fromAsync(originOf(share).list())).toMatchObject([{ name: 'a.raw' }]);
});
