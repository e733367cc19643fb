// The store lends its files to another thread. Here the test plays that thread.
import { writeSync } from 'node:fs';
import { open } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import { chunkOffset, chunksOf, fullChunkSet } from '@quarry/content';
import type { ChunkFiles, ChunkRoom } from '@quarry/content';
import { FRAME_PENDING } from '@quarry/content/chunk-bytes';
import { samplePack } from '@quarry/content/conformance';
import { untilAborted } from '@quarry/runtime';
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { checkOfFrame } from '../src/frame-table.ts';
import { temporaryStore } from './temporary-store.ts';
import type { TemporaryStore } from './temporary-store.ts';
import { readStored } from '../../content/test/conformance/stored-piece.ts';

const pack = samplePack({ seed: 1, chunkCount: 8, isCompressible: true, chunkBytes: () => 3000 });
const { descriptor } = pack;
const { id } = descriptor;
const whole = { first: 0, count: 8, chunks: fullChunkSet(8) };

let subject: TemporaryStore;
beforeEach(async () => {
  subject = await temporaryStore();
  await subject.store.packs.addPack(descriptor);
});
afterEach(async () => {
  vi.restoreAllMocks();
  await subject.dispose();
});

const files = (): ChunkFiles => subject.store.packs.chunkFiles as ChunkFiles;
const present = (): number[] => [...chunksOf(subject.store.packs.present(id) ?? whole.chunks)];

function writeChunk(room: ChunkRoom, chunk: number): void {
  writeSync(room.fd, pack.chunk(chunk), 0, undefined, room.positions[chunk]);
  room.isWritten[chunk] = 1;
}

function writeFrame(room: ChunkRoom, piece: number): void {
  const { frame } = pack.framed(piece);
  writeSync(room.fd, frame, 0, undefined, room.positions[4 * piece]);
  room.frameChecks[piece] = checkOfFrame(frame);
  room.frameBytes[piece] = frame.length;
  room.isWritten.fill(1, 4 * piece, 4 * piece + 4);
  Atomics.notify(room.frameBytes, piece);
}

async function spyOnDatasync() {
  await using handle = await open(import.meta.filename);
  return vi.spyOn(Object.getPrototypeOf(handle) as FileHandle, 'datasync');
}

test('written chunks are present at once, are synced later, and survive a restart', async () => {
  const datasync = await spyOnDatasync();
  await files().fill(id, whole, async (room) => {
    writeFrame(room, 0);
    writeChunk(room, 6);
  });
  expect([present(), datasync.mock.calls.length]).toEqual([[0, 1, 2, 3, 6], 0]);
  const { packs } = await subject.reopen();
  expect(datasync).toHaveBeenCalled();
  expect(await packs.verify()).toMatchObject({ checkedChunks: 5, badChunks: [] });
});

test('chunks that were written during a sync that failed do not become present', async () => {
  const { packs } = subject.store;
  const other = samplePack({ seed: 2 });
  const places = [pack, other].map((each, i) => ({
    descriptor: each.descriptor,
    positions: Array.from(each.descriptor.offsets.subarray(0, -1), (offset) => offset + i * pack.bytes.length),
  }));
  const bytes = pack.bytes.length + other.bytes.length;
  await packs.beginImage?.({ name: 'shared', imageBytes: bytes, dataBytes: bytes }, places);
  const filling = files().fill(id, whole, async (room) => {
    await packs.writePiece(other.piece(0));
    await packs.sync();
    writeChunk(room, 0);
    (await spyOnDatasync()).mockRejectedValueOnce(Object.assign(new Error('i/o error'), { code: 'EIO' }));
    await packs.writePiece(other.piece(1));
    await packs.sync().catch(() => {});
  });
  await expect(filling).rejects.toMatchObject({ code: 'STORE_IO' });
  expect(present()).toEqual([]);
});

test.each([
  ['succeeds', 'zstd'],
  ['fails', 'plain'],
])('writePiece waits for a frame that is being written, and the write %s', async (result, encoding) => {
  let writing = Promise.resolve();
  await files().fill(id, whole, async (room) => {
    room.frameBytes[0] = FRAME_PENDING;
    writing = subject.store.packs.writePiece(pack.piece(0));
    await subject.store.packs.writePiece(pack.piece(1));
    expect(present()).toEqual([4, 5, 6, 7]);
    if (result === 'succeeds') writeFrame(room, 0);
  });
  await writing;
  expect(await readStored(subject.store.packs, id, 0)).toMatchObject({ encoding });
  expect(await subject.store.packs.verify()).toMatchObject({ checkedChunks: 8, badChunks: [] });
});

test('a room does not include a frame that is being stored when it is lent', async () => {
  const writing = subject.store.packs.writePiece(pack.framed(0));
  let isWanted: number[] = [];
  await files().fill(id, whole, async (room) => void (isWanted = [...room.isWanted]));
  await writing;
  expect(isWanted).toEqual([0, 0, 0, 0, 1, 1, 1, 1]);
});

test('a lent pack is not evicted, and the store recalls it to close', async () => {
  const lent = Promise.withResolvers<void>();
  const filling = files().fill(id, whole, async (room, { signal }) => {
    writeChunk(room, 2);
    lent.resolve();
    await untilAborted(signal);
  });
  await lent.promise;
  expect(await subject.store.packs.evict(0, { only: new Set([id]) })).toMatchObject({ evictedPacks: 0 });
  await subject.reopen();
  await filling;
  expect(present()).toEqual([2]);
});

test('a reader of an image file has returned it before the new owner gets the same file', async () => {
  const { packs } = subject.store;
  const image = { name: 'image', imageBytes: pack.bytes.length, dataBytes: pack.bytes.length };
  const positions = Array.from({ length: 8 }, (_, chunk) => chunkOffset(descriptor, chunk));
  await packs.beginImage?.(image, [{ descriptor, positions }]);
  for (const piece of pack.pieces()) await packs.writePiece(piece);
  const returned = new AbortController();
  let reading = Promise.resolve(false);
  await packs.handOverImage?.(image, async () => {
    reading = files().lend(id, whole, (_, { signal }) => untilAborted(signal).then(() => returned.abort()));
  });
  // If the file system has made a clone, the store keeps its own file, which no other program changes.
  await files().lend(id, whole, async ({ state }) => expect(returned.signal.aborted).toBe(state !== undefined));
  await subject.reopen();
  expect(await reading).toBe(true);
});
