import { expect, test } from 'vitest';
import { countChunks } from '../../../src/chunk-set.ts';
import { samplePack } from '../sample-pack.ts';
import { addWhole, expectBytes, expectCode, knownIds } from './subject.ts';
import type { SuiteContext } from './subject.ts';

export function evictingTests({ open }: SuiteContext): void {
  test('evicts nothing while the cache is within its limit', async () => {
    const cache = await open();
    const pack = await addWhole(cache, { seed: 1 });
    expect(await cache.evict(pack.bytes.length)).toEqual({
      evictedPacks: 0,
      evictedBytes: 0,
      keptBytes: pack.bytes.length,
      protectedBytes: 0,
    });
    expect(knownIds(cache)).toEqual([pack.descriptor.id]);
  });

  test('evicts the least recently used packs until the cache is within its limit', async () => {
    const cache = await open();
    const [a, b, c] = [
      await addWhole(cache, { seed: 1 }),
      await addWhole(cache, { seed: 2 }),
      await addWhole(cache, { seed: 3 }),
    ];
    await cache.readChunks(a.descriptor.id, 0, 1);
    expect(cache.evictable(2 * a.bytes.length)).toEqual([b.descriptor.id]);
    const report = await cache.evict(2 * a.bytes.length);
    expect(report).toEqual({
      evictedPacks: 1,
      evictedBytes: b.bytes.length,
      keptBytes: a.bytes.length + c.bytes.length,
      protectedBytes: 0,
    });
    expect(knownIds(cache)).toEqual([a.descriptor.id, c.descriptor.id].sort());
  });

  test('evicts only the specified packs, and skips those that are referenced', async () => {
    const cache = await open();
    const [kept, gone, referenced] = [
      await addWhole(cache, { seed: 1 }),
      await addWhole(cache, { seed: 2 }),
      await addWhole(cache, { seed: 3 }),
    ];
    cache.reference([referenced.descriptor.id]);
    const only = new Set([gone.descriptor.id, referenced.descriptor.id]);
    expect(await cache.evict(0, { only })).toMatchObject({ evictedPacks: 1, evictedBytes: gone.bytes.length });
    expect(knownIds(cache)).toEqual([kept.descriptor.id, referenced.descriptor.id].sort());
  });

  test('evicts a specified pack even if it uses no space', async () => {
    const cache = await open();
    const { descriptor } = samplePack({ seed: 1 });
    await cache.addPack(descriptor);
    expect(await cache.evict(0, { only: new Set([descriptor.id]) })).toMatchObject({ evictedPacks: 1 });
  });

  test.for(['readChunks', 'writePiece', 'reference'] as const)(
    'treats %s as a use of the pack for LRU ordering',
    async (use) => {
      const cache = await open();
      const used = samplePack({ seed: 1 });
      await cache.addPack(used.descriptor);
      await cache.writePiece(used.piece(0));
      const other = await addWhole(cache, { seed: 2 });
      if (use === 'readChunks') await cache.readChunks(used.descriptor.id, 0, 1);
      else if (use === 'writePiece') await cache.writePiece(used.piece(1));
      else cache.reference([used.descriptor.id]).release();
      await cache.evict(cache.usage().presentBytes - 1);
      expect(knownIds(cache)).toEqual([used.descriptor.id]);
      expect(await cache.findPack(other.descriptor.id)).toBeUndefined();
    },
  );

  test('removes the descriptor along with the chunks of an evicted pack', async () => {
    const cache = await open();
    const pack = await addWhole(cache, { seed: 1 });
    const { id } = pack.descriptor;
    await cache.evict(0);
    expect(cache.present(id)).toBeUndefined();
    expect(await cache.findPack(id)).toBeUndefined();
    await expectCode(cache.readChunks(id, 0, 1), 'CACHE_PACK_UNKNOWN');
    await expectCode(cache.writePiece(pack.piece(0)), 'CACHE_PACK_UNKNOWN');
    expect(cache.usage()).toMatchObject({ packs: 0, presentBytes: 0, pinnedPacks: 0 });
  });

  test('re-adds an evicted pack as empty', async () => {
    const cache = await open();
    const pack = await addWhole(cache, { seed: 1 });
    const { id } = pack.descriptor;
    await cache.evict(0);
    await cache.addPack(pack.descriptor);
    expect(countChunks(cache.present(id) ?? { chunkCount: 0, bits: Uint8Array.of(0xff) })).toBe(0);
    await expectCode(cache.readChunks(id, 0, 1), 'CACHE_CHUNK_ABSENT');
    await cache.writePiece(pack.piece(1));
    expectBytes(await cache.readChunks(id, 4, 4), pack.run(4, 4));
  });

  test('leaves a pack writable and either complete or empty when addPack races with eviction', async () => {
    const cache = await open();
    for (let round = 0; round < 10; round += 1) {
      const pack = await addWhole(cache, { seed: 1 });
      const { id } = pack.descriptor;
      await Promise.all([cache.evict(0), cache.addPack(pack.descriptor)]);
      const known = cache.present(id);
      expect(known && [0, 11].includes(countChunks(known))).toBe(true);
      await cache.writePiece(pack.piece(1));
      expectBytes(await cache.readChunks(id, 4, 4), pack.run(4, 4));
      await cache.evict(0);
    }
  });
}

/** Tests that references and pins protect packs from eviction. */
export function referenceTests({ open }: SuiteContext): void {
  test('keeps a referenced pack until its last reference is released', async () => {
    const cache = await open();
    const pack = await addWhole(cache, { seed: 1 });
    const [first, second] = [cache.reference([pack.descriptor.id]), cache.reference([pack.descriptor.id])];
    first.release();
    first.release();
    expect(await cache.evict(0)).toEqual({
      evictedPacks: 0,
      evictedBytes: 0,
      keptBytes: pack.bytes.length,
      protectedBytes: pack.bytes.length,
    });
    second.release();
    expect(await cache.evict(0)).toMatchObject({ evictedPacks: 1, keptBytes: 0, protectedBytes: 0 });
  });

  test('protects a pack that is added after the reference was taken', async () => {
    const cache = await open();
    const pack = samplePack({ seed: 1 });
    const reference = cache.reference([pack.descriptor.id]);
    await addWhole(cache, { seed: 1 });
    expect(await cache.evict(0)).toMatchObject({ evictedPacks: 0 });
    reference.release();
    expect(await cache.evict(0)).toMatchObject({ evictedPacks: 1 });
  });

  test('keeps a pinned pack until all of its pins are removed', async () => {
    const cache = await open();
    const pack = await addWhole(cache, { seed: 1 });
    await cache.pin([pack.descriptor.id], 'image a');
    await cache.pin([pack.descriptor.id], 'image b');
    expect(cache.usage().pinnedPacks).toBe(1);
    await cache.unpin('image a');
    expect(await cache.evict(0)).toMatchObject({ evictedPacks: 0, protectedBytes: pack.bytes.length });
    await cache.unpin('image b');
    await cache.unpin('never pinned');
    expect(cache.usage().pinnedPacks).toBe(0);
    expect(await cache.evict(0)).toMatchObject({ evictedPacks: 1 });
  });

  test('extends a pin when its reason is reused, and protects pinned packs that are added later', async () => {
    const cache = await open();
    const [a, b] = [samplePack({ seed: 1 }), samplePack({ seed: 2 })];
    await cache.pin([a.descriptor.id], 'golden');
    await cache.pin([b.descriptor.id, a.descriptor.id], 'golden');
    expect(await cache.pins()).toEqual(new Map([['golden', [a.descriptor.id, b.descriptor.id]]]));
    expect(cache.usage().pinnedPacks).toBe(0);
    await addWhole(cache, { seed: 2 });
    expect(cache.usage().pinnedPacks).toBe(1);
    expect(await cache.evict(0)).toMatchObject({ evictedPacks: 0 });
  });

  test('evicts a weakly pinned pack last and never through `only`, but allows it to be discarded', async () => {
    const cache = await open();
    const weak = await addWhole(cache, { seed: 1 });
    const { id } = weak.descriptor;
    await cache.pin([id], 'copy', { isWeak: true });
    await addWhole(cache, { seed: 2 });
    expect(await cache.evict(0, { only: new Set([id]) })).toMatchObject({ evictedPacks: 0 });
    await cache.evict(weak.bytes.length);
    expect(knownIds(cache)).toEqual([id]);
    expect(cache.evictable(0)).toEqual([id]);
    expect(await cache.evict(0)).toMatchObject({ evictedPacks: 1 });
    await addWhole(cache, { seed: 1 });
    expect(await cache.discard([id])).toMatchObject({ removedPacks: [id] });
  });

  test('skips a pinned pack and evicts newer packs instead', async () => {
    const cache = await open();
    const oldest = await addWhole(cache, { seed: 1 });
    await addWhole(cache, { seed: 2 });
    await cache.pin([oldest.descriptor.id], 'golden');
    await addWhole(cache, { seed: 3 });
    const report = await cache.evict(oldest.bytes.length);
    expect(report).toMatchObject({
      evictedPacks: 2,
      keptBytes: oldest.bytes.length,
      protectedBytes: oldest.bytes.length,
    });
    expect(knownIds(cache)).toEqual([oldest.descriptor.id]);
  });

  test('notifies listeners once per evicted pack until they unsubscribe', async () => {
    const cache = await open();
    const [a, b] = [await addWhole(cache, { seed: 1 }), await addWhole(cache, { seed: 2 })];
    const notified: string[] = [];
    const stop = cache.onAbsent((pack) => notified.push(pack));
    await cache.evict(b.bytes.length);
    expect(notified).toEqual([a.descriptor.id]);
    stop();
    await cache.evict(0);
    expect(notified).toEqual([a.descriptor.id]);
  });

  test('returns correct data or an error, never corrupt data, when a read races with eviction', async () => {
    const cache = await open();
    const pack = samplePack({ seed: 1, chunkCount: 64 });
    const { id } = pack.descriptor;
    for (let round = 0; round < 20; round += 1) {
      await addWhole(cache, { seed: 1, chunkCount: 64 });
      const reads = Array.from({ length: 16 }, (_, piece) => cache.readChunks(id, piece * 4, 4));
      const [, ...outcomes] = await Promise.allSettled([cache.evict(0), ...reads]);
      for (const [piece, outcome] of outcomes.entries()) {
        if (outcome.status === 'fulfilled') expectBytes(outcome.value, pack.run(piece * 4, 4));
        else expect(['CACHE_CHUNK_ABSENT', 'CACHE_PACK_UNKNOWN']).toContain(outcome.reason.code);
      }
    }
  });
}
