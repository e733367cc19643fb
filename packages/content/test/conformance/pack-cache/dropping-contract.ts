import { expect, test } from 'vitest';
import { addChunk, chunksOf, createChunkSet, fullChunkSet } from '../../../src/chunk-set.ts';
import type { ChunkSet } from '../../../src/chunk-set.ts';
import { publicScope } from '../../../src/ids.ts';
import type { VerifyProgress } from '../../../src/ports/pack-cache.ts';
import { digestsOf, samplePack } from '../sample-pack.ts';
import { addWhole, expectBytes, expectCode } from './subject.ts';
import type { SuiteContext, PackCacheHarness } from './subject.ts';

export function droppingTests({ open, subject }: SuiteContext, { capabilities }: PackCacheHarness): void {
  test('marks only the dropped chunks as absent, and allows them to be rewritten', async () => {
    const cache = await open();
    const pack = await addWhole(cache, { seed: 1 });
    const { id } = pack.descriptor;
    await cache.dropChunks(id, chunkSet(11, [1, 4]));
    expect([...chunksOf(cache.present(id) ?? createChunkSet(1))]).toEqual([0, 2, 3, 5, 6, 7, 8, 9, 10]);
    expect(cache.usage().presentBytes).toBe(pack.bytes.length - pack.chunk(1).length - pack.chunk(4).length);
    await expectCode(cache.readChunks(id, 0, 2), 'CACHE_CHUNK_ABSENT');
    expectBytes(await cache.readChunks(id, 5, 6), pack.run(5, 6));
    expect(await cache.findChunks(digestsOf(pack, [1]), { scopes: [publicScope] })).toEqual([undefined]);
    await cache.writePiece(pack.piece(0));
    await cache.writePiece(pack.piece(1, 0b0001));
    expectBytes(await cache.readChunks(id, 0, 11), pack.bytes);
    expect(cache.usage().presentBytes).toBe(pack.bytes.length);
  });

  test('notifies listeners when chunks are dropped and when they are rewritten', async () => {
    const cache = await open();
    const pack = await addWhole(cache, { seed: 1 });
    const notified: unknown[] = [];
    cache.onAbsent((id) => notified.push(id));
    cache.onPresent((id, piece, mask) => notified.push([id, piece, mask]));
    await cache.dropChunks(pack.descriptor.id, chunkSet(11, [1]));
    await cache.writePiece(pack.piece(0));
    expect(notified).toEqual([pack.descriptor.id, [pack.descriptor.id, 0, 0b0010]]);
  });

  test('ignores absent chunks and unknown packs when dropping chunks', async () => {
    const cache = await open();
    const pack = samplePack({ seed: 1 });
    const notified: unknown[] = [];
    cache.onAbsent((id) => notified.push(id));
    await cache.dropChunks(pack.descriptor.id, fullChunkSet(11));
    await cache.addPack(pack.descriptor);
    await cache.dropChunks(pack.descriptor.id, fullChunkSet(11));
    expect(notified).toEqual([]);
  });

  test('verifies every chunk of an intact cache and reports progress', async () => {
    const cache = await open();
    const packs = [await addWhole(cache, { seed: 1 }), await addWhole(cache, { seed: 2 })];
    const partial = samplePack({ seed: 3 });
    await cache.addPack(partial.descriptor);
    await cache.writePiece(partial.piece(0, 0b0101));
    const seen: VerifyProgress[] = [];
    const report = await cache.verify({ onProgress: (progress) => seen.push(progress) });
    const totalBytes = 2 * (packs[0]?.bytes.length ?? 0) + partial.chunk(0).length + partial.chunk(2).length;
    expect(report).toEqual({ packs: 3, checkedChunks: 24, checkedBytes: totalBytes, badChunks: [], strayFiles: [] });
    expect(seen.at(-1)).toEqual({ checkedBytes: totalBytes, totalBytes });
    expect(seen.map(({ checkedBytes }) => checkedBytes)).toEqual(seen.map((p) => p.checkedBytes).sort((a, b) => a - b));
  });

  if (capabilities.isDamageable) {
    test('detects and drops a corrupt chunk during verification, and keeps the rest', async () => {
      const { cache, damage } = await subject();
      const pack = await addWhole(cache, { seed: 1 });
      const other = await addWhole(cache, { seed: 2 });
      const { id } = pack.descriptor;
      await cache.sync();
      await damage?.(id, 6);
      const notified: string[] = [];
      cache.onAbsent((absent) => notified.push(absent));
      const report = await cache.verify();
      expect(report.badChunks).toEqual([{ pack: id, chunk: 6 }]);
      expect(report.checkedChunks).toBe(22);
      expect(notified).toEqual([id]);
      await expectCode(cache.readChunks(id, 6, 1), 'CACHE_CHUNK_ABSENT');
      expectBytes(await cache.readChunks(id, 7, 4), pack.run(7, 4));
      expectBytes(await cache.readChunks(other.descriptor.id, 0, 11), other.bytes);
      await cache.writePiece(pack.piece(1));
      expect((await cache.verify()).badChunks).toEqual([]);
      expectBytes(await cache.readChunks(id, 0, 11), pack.bytes);
    });
  }
}

function chunkSet(chunkCount: number, chunks: readonly number[]): ChunkSet {
  const set = createChunkSet(chunkCount);
  for (const chunk of chunks) addChunk(set, chunk);
  return set;
}
