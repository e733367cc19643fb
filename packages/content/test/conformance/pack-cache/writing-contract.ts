import { expect, test } from 'vitest';
import { chunksOf, countChunks } from '../../../src/chunk-set.ts';
import { samplePack } from '../sample-pack.ts';
import { addWhole, expectBytes, expectCode } from './subject.ts';
import type { SuiteContext } from './subject.ts';

export function writingTests({ open }: SuiteContext): void {
  test('reports a pack that was never added as unknown', async () => {
    const cache = await open();
    const { descriptor } = samplePack({ seed: 1 });
    expect(await cache.findPack(descriptor.id)).toBeUndefined();
    expect(cache.present(descriptor.id)).toBeUndefined();
    expect([...cache.inventory()]).toEqual([]);
  });

  test('stores the descriptor but no chunks when a pack is added', async () => {
    const cache = await open();
    const { descriptor } = samplePack({ seed: 1 });
    await cache.addPack(descriptor);
    const known = await cache.findPack(descriptor.id);
    expect(known?.id).toBe(descriptor.id);
    expect(known?.dedupScope).toBe(descriptor.dedupScope);
    expect(known?.offsets).toEqual(descriptor.offsets);
    expectBytes(known?.digests ?? new Uint8Array(), descriptor.digests);
    expect([...chunksOf(cache.present(descriptor.id) ?? descriptorless())]).toEqual([]);
    expect(cache.usage()).toMatchObject({ packs: 1, presentBytes: 0, pinnedPacks: 0 });
  });

  test('ignores repeated and concurrent additions of a known pack', async () => {
    const cache = await open();
    const pack = samplePack({ seed: 1 });
    await Promise.all([cache.addPack(pack.descriptor), cache.addPack(pack.descriptor)]);
    await cache.writePiece(pack.piece(0));
    await cache.addPack(pack.descriptor);
    expect(countChunks(cache.present(pack.descriptor.id) ?? descriptorless())).toBe(4);
    expect([...cache.inventory()]).toHaveLength(1);
  });

  test('marks a written piece as present and reads it back', async () => {
    const cache = await open();
    const pack = samplePack({ seed: 1 });
    await cache.addPack(pack.descriptor);
    await cache.writePiece(pack.piece(1));
    expect([...chunksOf(cache.present(pack.descriptor.id) ?? descriptorless())]).toEqual([4, 5, 6, 7]);
    expectBytes(await cache.readChunks(pack.descriptor.id, 4, 4), pack.run(4, 4));
    expect(cache.usage().presentBytes).toBe(pack.run(4, 4).length);
  });

  test('marks only the masked chunks of a partial piece as present', async () => {
    const cache = await open();
    const pack = samplePack({ seed: 1 });
    const { id } = pack.descriptor;
    await cache.addPack(pack.descriptor);
    await cache.writePiece(pack.piece(0, 0b1010));
    expect([...chunksOf(cache.present(id) ?? descriptorless())]).toEqual([1, 3]);
    for (const chunk of [1, 3]) expectBytes(await cache.readChunks(id, chunk, 1), pack.chunk(chunk));
    await expectCode(cache.readChunks(id, 0, 2), 'CACHE_CHUNK_ABSENT');
    await expectCode(cache.readChunks(id, 1, 3), 'CACHE_CHUNK_ABSENT');
  });

  test('merges writes of the same piece with overlapping masks', async () => {
    const cache = await open();
    const pack = samplePack({ seed: 1 });
    const { id } = pack.descriptor;
    await cache.addPack(pack.descriptor);
    await cache.writePiece(pack.piece(0, 0b0110));
    await cache.writePiece(pack.piece(0, 0b1100));
    await cache.writePiece(pack.piece(0, 0b0001));
    expectBytes(await cache.readChunks(id, 0, 4), pack.run(0, 4));
    expect(cache.usage().presentBytes).toBe(pack.run(0, 4).length);
  });

  test('ignores writes of chunks that are already present, and does not notify listeners', async () => {
    const cache = await open();
    const pack = await addWhole(cache, { seed: 1 });
    const notified: number[] = [];
    cache.onPresent((_, piece) => notified.push(piece));
    await cache.writePiece(pack.piece(2));
    expect(notified).toEqual([]);
    expect(cache.usage().presentBytes).toBe(pack.bytes.length);
  });

  test('counts a piece and notifies listeners only once when it is written twice concurrently', async () => {
    const cache = await open();
    const pack = samplePack({ seed: 1 });
    await cache.addPack(pack.descriptor);
    const notified: (readonly [number, number])[] = [];
    cache.onPresent((_, piece, mask) => notified.push([piece, mask]));
    await Promise.all([cache.writePiece(pack.piece(0)), cache.writePiece(pack.piece(0))]);
    expect(notified).toEqual([[0, 0b1111]]);
    expect(cache.usage().presentBytes).toBe(pack.run(0, 4).length);
  });
}

/** Tests for listeners, buffer ownership and unusual pack sizes. */
export function listeningTests({ open }: SuiteContext): void {
  test('notifies listeners of newly added chunks only, until they unsubscribe', async () => {
    const cache = await open();
    const pack = samplePack({ seed: 1 });
    await cache.addPack(pack.descriptor);
    const notified: (readonly [string, number, number])[] = [];
    const stop = cache.onPresent((...event) => notified.push(event));
    await cache.writePiece(pack.piece(0, 0b0011));
    await cache.writePiece(pack.piece(0));
    stop();
    await cache.writePiece(pack.piece(1));
    expect(notified).toEqual([
      [pack.descriptor.id, 0, 0b0011],
      [pack.descriptor.id, 0, 0b1100],
    ]);
  });

  test('is unaffected when the caller modifies its buffer after a write', async () => {
    const cache = await open();
    const pack = samplePack({ seed: 1 });
    await cache.addPack(pack.descriptor);
    const piece = pack.piece(0);
    await cache.writePiece(piece);
    piece.bytes.fill(0xff);
    expectBytes(await cache.readChunks(pack.descriptor.id, 0, 4), pack.run(0, 4));
  });

  test('rejects a piece of a pack that was never added', async () => {
    const cache = await open();
    await expectCode(cache.writePiece(samplePack({ seed: 1 }).piece(0)), 'CACHE_PACK_UNKNOWN');
    expect(cache.usage()).toMatchObject({ packs: 0, presentBytes: 0, pinnedPacks: 0 });
  });

  test('stores a single-chunk pack and a large pack whose last piece is short', async () => {
    const cache = await open();
    const small = await addWhole(cache, { seed: 1, chunkCount: 1 });
    const large = await addWhole(cache, { seed: 2, chunkCount: 2100, chunkBytes: (chunk) => 16 + (chunk % 5) });
    expectBytes(await cache.readChunks(small.descriptor.id, 0, 1), small.bytes);
    expectBytes(await cache.readChunks(large.descriptor.id, 0, 2100), large.bytes);
    expect(cache.usage().presentBytes).toBe(small.bytes.length + large.bytes.length);
  });

  test('returns copies from `present` and `inventory` that the caller can safely modify', async () => {
    const cache = await open();
    const pack = samplePack({ seed: 1 });
    await cache.addPack(pack.descriptor);
    cache.present(pack.descriptor.id)?.bits.fill(0xff);
    for (const { present } of cache.inventory()) present.bits.fill(0xff);
    expect(countChunks(cache.present(pack.descriptor.id) ?? descriptorless())).toBe(0);
  });
}

function descriptorless(): never {
  throw new Error('the cache does not know the pack');
}
