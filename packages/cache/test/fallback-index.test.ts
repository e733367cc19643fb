import { mkdtemp, open, readdir, rm } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { silentLogger, systemClock } from '@quarry/runtime';
import { expect, onTestFinished, test, vi } from 'vitest';
import { createDiskCache } from '../src/index.ts';

test.each(['EINVAL', 'ENOTSUP'])(
  'stores the index in the fallback directory if a directory sync fails with %s',
  async (code) => {
    const root = await mkdtemp(join(tmpdir(), 'quarry-spare-'));
    onTestFinished(() => rm(root, { recursive: true }));
    await using handle = await open(root);
    const spy = vi.spyOn(Object.getPrototypeOf(handle) as FileHandle, 'sync');
    onTestFinished(() => spy.mockRestore());
    spy.mockImplementation(async function (this: FileHandle) {
      if ((await this.stat()).isDirectory()) throw Object.assign(new Error(code), { code });
    });
    const options = { directory: join(root, 'cache'), fallbackIndex: join(root, 'run', 'index') };
    await (await createDiskCache({ clock: systemClock, logger: silentLogger }, options)).close();
    expect(await readdir(options.fallbackIndex)).toContain('CURRENT');
    expect(await readdir(join(options.directory, 'index'))).toEqual([]);
  },
);
