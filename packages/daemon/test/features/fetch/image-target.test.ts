import { execFileSync } from 'node:child_process';
import { lstat, mkdtemp, readdir, readFile, rm, stat } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { exitCodeFor, exitCodes } from '../../../src/cli/exit-codes.ts';
import { openImageTarget } from '../../../src/features/fetch/image-target.ts';

let directory = '';
beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'quarry-target-'));
});
afterEach(() => rm(directory, { recursive: true }));

const size = { imageBytes: 3_000_000, dataBytes: 8 };
const image = Buffer.alloc(size.imageBytes);
image.write('head', 0);
image.write('tail', 2_000_000);

async function put(destination: string, mayOverwrite = false): Promise<Buffer> {
  const out: Buffer[] = [];
  const writeOut = async (bytes: Uint8Array): Promise<void> => void out.push(Buffer.from(bytes));
  const target = await openImageTarget(destination, { mayOverwrite, writeOut });
  try {
    await target.onFound(size);
    await target.onData(Buffer.from('head'), 0);
    await target.onData(Buffer.from('tail'), 2_000_000);
    await target.finish();
  } finally {
    await target.discard();
  }
  return Buffer.concat(out);
}

test('writes the image to standard output with its holes filled with zeros', async () => {
  expect((await put('-')).equals(image)).toBe(true);
});

test('writes a complete sparse file that appears only after all data has arrived', async () => {
  const destination = join(directory, 'image');
  expect(await put(destination)).toHaveLength(0);
  expect((await readFile(destination)).equals(image)).toBe(true);
  expect((await stat(destination)).blocks * 512).toBeLessThan(100_000);
  await expect(put(destination)).rejects.toMatchObject({ code: 'IMAGE_DESTINATION_EXISTS' });
  const target = await openImageTarget(join(directory, 'other'), { mayOverwrite: false, writeOut: async () => {} });
  await target.onFound(size);
  await target.onData(Buffer.from('head'), 0);
  await target.discard();
  expect(await readdir(directory)).toEqual(['image']);
});

test('reports a missing destination directory before downloading anything', async () => {
  const missing = join(directory, 'missing');
  const opening = openImageTarget(join(missing, 'image'), { mayOverwrite: false, writeOut: async () => {} });
  const error: unknown = await opening.catch((thrown: unknown) => thrown);
  expect(error).toMatchObject({ message: expect.stringContaining(`the directory ${missing} does not exist`) });
  expect(exitCodeFor(error)).toBe(exitCodes.disk.code);
});

test.for(['mkdir it', 'mkfifo it', 'touch file && ln -s file it', 'ln -s nothing it', 'ln -s /dev/null it'])(
  'rejects a destination created by "%s" and leaves it unchanged',
  async (command) => {
    execFileSync('sh', ['-c', command], { cwd: directory });
    const destination = join(directory, 'it');
    const before = [await lstat(destination), await readdir(directory)];
    for (const mayOverwrite of [false, true])
      await expect(put(destination, mayOverwrite)).rejects.toThrow('"quarry fetch IMAGE - | dd ');
    expect([await lstat(destination), await readdir(directory)]).toEqual(before);
  },
);
