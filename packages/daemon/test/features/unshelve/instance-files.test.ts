import { mkdtempDisposable, open, readdir } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { expect, test, vi } from 'vitest';
import { writeNewFile } from '../../../src/features/unshelve/placer/instance-files.ts';

test('a disk is not placed if an early sync lost data, although the last sync succeeds', async () => {
  await using directory = await mkdtempDisposable(join(tmpdir(), 'quarry-instance-'));
  await using handle = await open(directory.path);
  using datasync = vi.spyOn(Object.getPrototypeOf(handle) as FileHandle, 'datasync');
  datasync.mockRejectedValueOnce(new Error('EIO'));
  const part = Buffer.alloc(16 * 2 ** 20);
  await expect(writeNewFile(join(directory.path, 'disk'), Readable.from([part, part]), {})).rejects.toThrow('EIO');
  expect(await readdir(directory.path)).toEqual([]);
});
