// The cache lends its file descriptors to the transfer thread. In these tests, the test code acts as that thread.
import { writeSync } from 'node:fs';
import { open, readFile } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import { addChunk, chunksOf, createChunkSet, fullChunkSet } from '@quarry/content';
import type { ChunkFiles, WriteTarget } from '@quarry/content';
import { samplePack } from '@quarry/content/conformance';
import { untilAborted } from '@quarry/runtime';
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { sampleImage } from './sample-image.ts';
import { temporaryCache } from './temporary-cache.ts';
import type { TemporaryCache } from './temporary-cache.ts';

const pack = samplePack({ seed: 1, chunkCount: 8, chunkBytes: () => 3000 });
const { descriptor } = pack;
const { id } = descriptor;
const whole = { first: 0, count: 8, chunks: fullChunkSet(8) };

let subject: TemporaryCache;
beforeEach(async () => {
  subject = await temporaryCache();
  await subject.cache.packs.addPack(descriptor);
});
afterEach(async () => {
  vi.restoreAllMocks();
  await subject.dispose();
});

const files = (): ChunkFiles => subject.cache.packs.chunkFiles as ChunkFiles;
const present = (): number[] => [...chunksOf(subject.cache.packs.present(id) ?? whole.chunks)];

function writeChunk(target: WriteTarget, chunk: number): void {
  writeSync(target.fds[chunk] ?? -1, pack.chunk(chunk), 0, undefined, target.positions[chunk]);
  target.isWritten[chunk] = 1;
}

async function spyOnDatasync() {
  await using handle = await open(import.meta.filename);
  return vi.spyOn(Object.getPrototypeOf(handle) as FileHandle, 'datasync');
}

test('chunks written through `fill` are present before they are synced, and survive a restart', async () => {
  const datasync = await spyOnDatasync();
  await files().fill(id, whole, async (target) => {
    for (const chunk of [0, 1, 2, 3, 6]) writeChunk(target, chunk);
  });
  expect([present(), datasync.mock.calls.length]).toEqual([[0, 1, 2, 3, 6], 0]);
  const { packs } = await subject.reopen();
  expect(datasync).toHaveBeenCalled();
  expect(await packs.verify()).toMatchObject({ checkedChunks: 5, badChunks: [] });
});

test('a running fill makes announced chunks present, but does not restore a chunk that was dropped', async () => {
  const { packs } = subject.cache;
  const announce = async ({ announcements }: WriteTarget): Promise<void> => {
    const isPresent = Promise.withResolvers<void>();
    const stop = packs.onPresent(() => isPresent.resolve());
    Atomics.add(announcements, 0, 1);
    Atomics.notify(announcements, 0);
    await isPresent.promise.finally(stop);
  };
  await files().fill(id, whole, async (target) => {
    for (const chunk of [0, 1, 2, 3, 4]) writeChunk(target, chunk);
    await announce(target);
    expect(present()).toEqual([0, 1, 2, 3, 4]);
    const dropped = createChunkSet(8);
    addChunk(dropped, 4);
    await packs.dropChunks(id, dropped);
    writeChunk(target, 5);
    await announce(target);
    expect(present()).toEqual([0, 1, 2, 3, 5]);
  });
  expect(present()).toEqual([0, 1, 2, 3, 5]);
});

test('does not mark chunks present if a sync failed while they were being written', async () => {
  const { packs } = subject.cache;
  const other = samplePack({ seed: 2 });
  await packs.beginImage(sampleImage('shared', [pack, other]));
  const filling = files().fill(id, whole, async (target) => {
    await packs.writePiece(other.piece(0));
    await packs.sync();
    writeChunk(target, 0);
    (await spyOnDatasync()).mockRejectedValueOnce(Object.assign(new Error('i/o error'), { code: 'EIO' }));
    await packs.writePiece(other.piece(1));
    await packs.sync().catch(() => {});
  });
  await expect(filling).rejects.toMatchObject({ code: 'CACHE_IO' });
  expect(present()).toEqual([]);
});

test('writePiece does not wait for a fill of the same chunks', async () => {
  await files().fill(id, whole, async (target) => {
    writeChunk(target, 0);
    await subject.cache.packs.writePiece(pack.piece(0));
    expect(present()).toEqual([0, 1, 2, 3]);
    writeChunk(target, 4);
  });
  expect(subject.cache.packs.usage().presentBytes).toBe(pack.run(0, 5).length);
  expect(await subject.cache.packs.verify()).toMatchObject({ checkedChunks: 5, badChunks: [] });
});

test('a fill does not request a piece that writePiece is already writing', async () => {
  const writing = subject.cache.packs.writePiece(pack.piece(0));
  let isWanted: number[] = [];
  await files().fill(id, whole, async (target) => void (isWanted = [...target.isWanted]));
  await writing;
  expect(isWanted).toEqual([0, 0, 0, 0, 1, 1, 1, 1]);
});

test('a running fill protects its pack from eviction, and is stopped when the cache closes', async () => {
  const opened = Promise.withResolvers<void>();
  const filling = files().fill(id, whole, async (target, { signal }) => {
    writeChunk(target, 2);
    opened.resolve();
    await untilAborted(signal);
  });
  await opened.promise;
  expect(await subject.cache.packs.evict(0, { only: new Set([id]) })).toMatchObject({ evictedPacks: 0 });
  await subject.reopen();
  await filling;
  expect(present()).toEqual([2]);
});

test('beginImage stops a running fill without losing the chunks that were written', async () => {
  const { packs } = subject.cache;
  const image = sampleImage('image', [100, pack]);
  const opened = Promise.withResolvers<void>();
  const filling = files().fill(id, whole, async (target, { signal }) => {
    opened.resolve();
    await untilAborted(signal);
    writeChunk(target, 2);
  });
  await opened.promise;
  await packs.beginImage(image);
  await filling;
  for (const piece of pack.pieces()) await packs.writePiece(piece);
  expect((await readFile(await packs.linkImage(image))).equals(image.bytes)).toBe(true);
});
