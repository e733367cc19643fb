import { expect, test } from 'vitest';
import { samplePack } from '../sample-pack.ts';
import { addWhole, expectBytes, expectCode } from './subject.ts';
import type { SuiteContext } from './subject.ts';

export function readingTests({ open }: SuiteContext): void {
  test('reads consecutive chunks across piece boundaries', async () => {
    const cache = await open();
    const pack = await addWhole(cache, { seed: 1 });
    expectBytes(await cache.readChunks(pack.descriptor.id, 2, 7), pack.run(2, 7));
  });

  test('reads chunks into a caller-supplied buffer', async () => {
    const cache = await open();
    const pack = await addWhole(cache, { seed: 1 });
    const buffer = new Uint8Array(pack.run(3, 2).length + 20);
    const into = buffer.subarray(10, buffer.length - 10);
    expect(await cache.readChunks(pack.descriptor.id, 3, 2, { into })).toBe(into);
    expectBytes(into, pack.run(3, 2));
    expectBytes(buffer.subarray(0, 10), new Uint8Array(10));
    expectBytes(buffer.subarray(buffer.length - 10), new Uint8Array(10));
  });

  test('throws a TypeError if the supplied buffer has the wrong length', async () => {
    const cache = await open();
    const pack = await addWhole(cache, { seed: 1 });
    await expect(cache.readChunks(pack.descriptor.id, 0, 1, { into: new Uint8Array(3) })).rejects.toThrow(TypeError);
  });

  test.for([
    [-1, 1],
    [0, 0],
    [10, 2],
    [11, 1],
    [0.5, 1],
  ] as const)(
    'throws a TypeError for an invalid range in an 11-chunk pack (first chunk %d, count %d)',
    async ([first, count]) => {
      const cache = await open();
      const pack = await addWhole(cache, { seed: 1 });
      await expect(cache.readChunks(pack.descriptor.id, first, count)).rejects.toThrow(TypeError);
    },
  );

  test('returns a buffer that the reader can modify without affecting the cache', async () => {
    const cache = await open();
    const pack = await addWhole(cache, { seed: 1 });
    const { id } = pack.descriptor;
    (await cache.readChunks(id, 0, 4)).fill(0xff);
    expectBytes(await cache.readChunks(id, 0, 4), pack.run(0, 4));
  });

  test('rejects reads from an unknown pack with CACHE_PACK_UNKNOWN', async () => {
    const cache = await open();
    const { id } = samplePack({ seed: 1 }).descriptor;
    await expectCode(cache.readChunks(id, 0, 1), 'CACHE_PACK_UNKNOWN');
  });

  test('rejects reads of an unwritten chunk with CACHE_CHUNK_ABSENT, and identifies the chunk', async () => {
    const cache = await open();
    const pack = samplePack({ seed: 1 });
    const { id } = pack.descriptor;
    await cache.addPack(pack.descriptor);
    await expectCode(cache.readChunks(id, 0, 1), 'CACHE_CHUNK_ABSENT');
    await cache.writePiece(pack.piece(0));
    await expect(cache.readChunks(id, 3, 2)).rejects.toMatchObject({
      code: 'CACHE_CHUNK_ABSENT',
      details: { pack: id, chunk: 4 },
    });
  });

  test('serves reads while other pieces are being written', async () => {
    const cache = await open();
    const pack = samplePack({ seed: 1, chunkCount: 400 });
    await cache.addPack(pack.descriptor);
    await cache.writePiece(pack.piece(0));
    const writes = pack.pieces().map((piece) => cache.writePiece(piece));
    for (let i = 0; i < 50; i += 1) {
      expectBytes(await cache.readChunks(pack.descriptor.id, 0, 4), pack.run(0, 4));
    }
    await Promise.all(writes);
    expectBytes(await cache.readChunks(pack.descriptor.id, 0, 400), pack.bytes);
  });
}
