// Example-based tests for image files. `agreement.test.ts` covers random sequences of operations and crashes.
import { execFileSync } from 'node:child_process';
import { chmod, copyFile, link, mkdir, open, readdir, readFile, rename, rm, stat, utimes } from 'node:fs/promises';
import { join } from 'node:path';
import { chunksOf } from '@quarry/content';
import { samplePack } from '@quarry/content/conformance';
import type { SamplePack } from '@quarry/content/conformance';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { sampleImage } from './sample-image.ts';
import { damageChunk, packPath, temporaryCache } from './temporary-cache.ts';
import type { TemporaryCache } from './temporary-cache.ts';

const one = samplePack({ seed: 1, chunkCount: 40 });
const two = samplePack({ seed: 2, chunkCount: 25 });
const GAP = 5000;
/** The image omits chunk 12 of pack `two`, just as a raw image omits the metadata tables of its qcow2 file. */
const image = sampleImage('noble', [[two, 0, 12], GAP, [two, 13, 12], one]);
const IN_GAP = two.run(0, 12).length + 10;
const IN_PACK_ONE = image.imageBytes - 10;

let subject: TemporaryCache;
let fileCount = 0;
beforeEach(async () => {
  subject = await temporaryCache();
});
afterEach(() => subject.dispose());

async function write(pack: SamplePack): Promise<void> {
  await subject.cache.packs.addPack(pack.descriptor);
  for (const piece of pack.pieces()) await subject.cache.packs.writePiece(piece);
}

async function fetchAll(): Promise<void> {
  await subject.cache.packs.beginImage(image);
  await write(one);
  await write(two);
}

/** Links the image file, renames the link as a new owner would, checks its contents, and returns the new path. */
async function take(): Promise<string> {
  fileCount += 1;
  const path = join(subject.directory, `mine-${fileCount}`);
  await rename(await subject.cache.packs.linkImage(image), path);
  expect((await readFile(path)).equals(image.bytes)).toBe(true);
  return path;
}

async function overwrite(path: string, position: number): Promise<void> {
  await using file = await open(path, 'r+');
  await file.write('damage', position);
}

async function imageFiles(): Promise<string[]> {
  const directory = join(subject.directory, 'images');
  return (await readdir(directory)).map((name) => join(directory, name));
}

const presentOf = ({ descriptor }: SamplePack): number[] => [
  ...chunksOf(subject.cache.packs.present(descriptor.id) ?? expect.unreachable()),
];
const inodeOf = async (path: string): Promise<number> => (await stat(path)).ino;

test('an unfinished image file counts toward the size limit only after its packs are released', async () => {
  const { packs } = subject.cache;
  const reference = packs.reference([one.descriptor.id, two.descriptor.id]);
  await fetchAll();
  expect(packs.usage().cachedBytes).toBe(two.chunk(12).length);
  reference.release();
  expect(packs.usage().cachedBytes).toBe(one.bytes.length + two.bytes.length);
});

test('once an image file is linked, only chunks outside it count toward the size limit and are evicted', async () => {
  await fetchAll();
  await take();
  const { packs } = await subject.reopen();
  expect(Buffer.compare(await packs.readChunks(two.descriptor.id, 0, 25), two.bytes)).toBe(0);
  expect(packs.usage().cachedBytes).toBe(two.chunk(12).length);
  expect(await packs.evict(0)).toMatchObject({ evictedPacks: 0, evictedBytes: two.chunk(12).length, keptBytes: 0 });
  expect(await packs.evict(0, { only: new Set([one.descriptor.id]) })).toMatchObject({ evictedPacks: 0 });
  expect([presentOf(one).length, presentOf(two).length]).toEqual([40, 24]);
  await expect(stat(packPath(subject.directory, two.descriptor.id))).rejects.toMatchObject({ code: 'ENOENT' });
});

test('a single linkImage call finds all corrupt chunks that it would copy, and marks only those absent', async () => {
  const { packs } = subject.cache;
  await write(one);
  await fetchAll();
  for (const chunk of [3, 30]) await damageChunk(subject.directory, packs, one.descriptor.id, chunk);
  await expect(packs.linkImage(image)).rejects.toMatchObject({ code: 'CACHE_CHUNK_ABSENT' });
  expect(presentOf(one)).toHaveLength(38);
  await write(one);
  await take();
});

test('verifies the chunks that were in an image file before the download that links it', async () => {
  await fetchAll();
  const [file = ''] = await imageFiles();
  await overwrite(file, IN_PACK_ONE);
  const linking = subject.cache.packs.linkImage({ ...image, isOld: (pack) => pack === one.descriptor.id });
  await expect(linking).rejects.toMatchObject({ code: 'CACHE_CHUNK_ABSENT' });
  expect(presentOf(one)).toHaveLength(39);
});

test('verifies the chunks that a previous process wrote to an image file before linking it', async () => {
  await fetchAll();
  const { packs } = await subject.reopen();
  await overwrite((await imageFiles())[0] ?? '', IN_PACK_ONE);
  await expect(packs.linkImage(image)).rejects.toMatchObject({ code: 'CACHE_CHUNK_ABSENT' });
  expect(presentOf(one)).toHaveLength(39);
  await write(one);
  await take();
});

test.for([false, true])(
  'detects and refills missing chunks after an open image file is replaced by an older copy (restart: %s)',
  async (restarts) => {
    await subject.cache.packs.beginImage(image);
    await write(two);
    await subject.cache.packs.writePiece(one.piece(0));
    if (restarts) await subject.reopen();
    const [path = ''] = await imageFiles();
    const copy = join(subject.directory, 'copy');
    await copyFile(path, copy);
    await write(one);
    await rename(copy, path);
    await expect(subject.cache.packs.linkImage(image)).rejects.toMatchObject({ code: 'CACHE_CHUNK_ABSENT' });
    await write(one);
    await take();
  },
);

test.for([0o600, 0o664, 0o755])(
  'resets the mode to 0644 when linking an image file that was changed to decimal mode %i',
  async (mode) => {
    await fetchAll();
    await chmod((await imageFiles())[0] ?? '', mode);
    expect((await stat(await take())).mode & 0o777).toBe(0o644);
  },
);

test('links the same image file again, instead of copying it, after Nova updates its mtime', async () => {
  await fetchAll();
  const first = await take();
  await utimes(first, 1, 1);
  expect(await inodeOf(await take())).toBe(await inodeOf(first));
});

test.each([
  ['zeros', IN_GAP],
  ['chunks', IN_PACK_ONE],
])('does not reuse or repair an image file in which another program overwrote %s', async (_, position) => {
  await fetchAll();
  const first = await take();
  await overwrite(first, position);
  await utimes(first, 1, 1);
  const damaged = await readFile(first);
  const second = await take().catch(() => fetchAll().then(take));
  expect(await inodeOf(second)).not.toBe(await inodeOf(first));
  expect((await readFile(first)).equals(damaged)).toBe(true);
});

test('does not link a silently corrupted image file again after its owner has deleted it', async () => {
  await fetchAll();
  const first = await take();
  const time = join(subject.directory, 'time');
  execFileSync('touch', ['-r', first, time]); // `utimes` would round the nanoseconds
  await overwrite(first, IN_GAP);
  execFileSync('touch', ['-r', time, first]);
  await rm(first);
  await take();
});

test('never writes to a hard-linked image file, even if the pack entries say that it is unfinished', async () => {
  await subject.cache.packs.beginImage(image);
  await write(two);
  await subject.cache.packs.writePiece(one.piece(0));
  await subject.cache.close();
  const other = join(subject.directory, 'other');
  await link((await imageFiles())[0] ?? '', other);
  const before = await readFile(other);
  await subject.reopen();
  await fetchAll();
  await take();
  expect((await readFile(other)).equals(before)).toBe(true);
});

test('an image file that cannot be deleted, such as an immutable one, blocks neither startup nor downloads', async () => {
  // Use a directory as a stand-in, because only root can create an immutable file.
  await mkdir(join(subject.directory, 'images', `${image.name}.image`));
  await subject.reopen();
  await fetchAll();
  await take();
});

test('evicts the packs in one image file together', async () => {
  const { packs } = subject.cache;
  await fetchAll();
  await rm(await take());
  const reference = packs.reference([one.descriptor.id]);
  expect(await packs.evict(0)).toMatchObject({ evictedPacks: 0 });
  reference.release();
  await packs.evict(one.bytes.length);
  expect(packs.usage()).toMatchObject({ packs: 0, cachedBytes: 0 });
  expect(await imageFiles()).toEqual([]);
});
