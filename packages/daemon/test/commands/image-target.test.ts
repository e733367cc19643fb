import { execFileSync } from 'node:child_process';
import { mkdtemp, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { exitCodeFor, exitCodes } from '../../src/cli/exit-codes.ts';
import { openImageTarget } from '../../src/commands/image-target.ts';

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

test('standard output gets all zeros', async () => {
  expect((await put('-')).equals(image)).toBe(true);
});

test('a file is whole, sparse, and only there when everything has arrived', async () => {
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

test('a missing directory is named before anything is downloaded', async () => {
  const missing = join(directory, 'missing');
  const opening = openImageTarget(join(missing, 'image'), { mayOverwrite: false, writeOut: async () => {} });
  const error: unknown = await opening.catch((thrown: unknown) => thrown);
  expect(error).toMatchObject({ message: expect.stringContaining(`the directory ${missing} does not exist`) });
  expect(exitCodeFor(error)).toBe(exitCodes.disk.code);
});

test('/dev/null takes everything and stays what it is', async () => {
  await put('/dev/null');
  expect((await stat('/dev/null')).isCharacterDevice()).toBe(true);
});

const loop = (backing: string): string | undefined => {
  try {
    return execFileSync('losetup', ['-f', '--show', backing], { stdio: ['ignore', 'pipe', 'ignore'] })
      .toString()
      .trim();
  } catch {
    return undefined; // needs root and a loop device
  }
};

test('a disk is written over with permission only, zeros too, and not if it is too small', async ({ skip }) => {
  const [large, small] = [join(directory, 'large'), join(directory, 'small')];
  await writeFile(large, Buffer.alloc(4 * 2 ** 20, 7));
  await writeFile(small, Buffer.alloc(2 ** 20, 7));
  const [disk, tooSmall] = [loop(large), loop(small)];
  try {
    if (disk === undefined || tooSmall === undefined) return skip('no loop devices here');
    await expect(put(disk)).rejects.toMatchObject({ code: 'IMAGE_DESTINATION_EXISTS' });
    await put(disk, true);
    expect((await stat(disk)).isBlockDevice()).toBe(true);
    expect((await readFile(large)).subarray(0, image.length).equals(image)).toBe(true);
    await expect(put(tooSmall, true)).rejects.toMatchObject({ code: 'IMAGE_NO_SPACE' });
    expect((await readFile(small)).every((byte) => byte === 7)).toBe(true);
  } finally {
    for (const device of [disk, tooSmall]) if (device !== undefined) execFileSync('losetup', ['-d', device]);
  }
});
