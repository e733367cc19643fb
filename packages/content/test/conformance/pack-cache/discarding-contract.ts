import { expect, test } from 'vitest';
import { countChunks } from '../../../src/chunk-set.ts';
import { publicScope } from '../../../src/ids.ts';
import type { PackId } from '../../../src/ids.ts';
import type { PackCache } from '../../../src/ports/pack-cache.ts';
import { digestsOf, samplePack } from '../sample-pack.ts';
import type { SamplePack } from '../sample-pack.ts';
import { addWhole, expectBytes, expectCode, knownIds } from './subject.ts';
import type { SuiteContext, PackCacheHarness } from './subject.ts';

const scopes = [publicScope];

export function discardingTests({ open }: SuiteContext): void {
  test('removes only the discarded pack and its data, and notifies listeners once', async () => {
    const cache = await open();
    const [pack, other] = [await addWhole(cache, { seed: 1 }), await addWhole(cache, { seed: 2 })];
    const { id } = pack.descriptor;
    const notified: string[] = [];
    cache.onAbsent((absent) => notified.push(absent));
    expect(await cache.discard([id, id])).toEqual({
      removedPacks: [id],
      referencedPacks: [],
      pinnedPacks: [],
      bytes: pack.bytes.length,
    });
    await expectForgotten(cache, pack);
    expect(await cache.findPack(id)).toBeUndefined();
    await expectCode(cache.readChunks(id, 0, 1), 'CACHE_PACK_UNKNOWN');
    expect(notified).toEqual([id]);
    expect(knownIds(cache)).toEqual([other.descriptor.id]);
    expect(cache.usage()).toMatchObject({ packs: 1, presentBytes: other.bytes.length });
    expectBytes(await cache.readChunks(other.descriptor.id, 0, 11), other.bytes);
  });

  test('ignores unknown packs when discarding', async () => {
    const cache = await open();
    const notified: string[] = [];
    cache.onAbsent((absent) => notified.push(absent));
    const nothing = { removedPacks: [], referencedPacks: [], pinnedPacks: [], bytes: 0 };
    expect(await cache.discard([samplePack({ seed: 1 }).descriptor.id])).toEqual(nothing);
    expect(notified).toEqual([]);
  });

  test('does not discard a pinned pack until it is unpinned', async () => {
    const cache = await open();
    const pack = await addWhole(cache, { seed: 1 });
    const { id } = pack.descriptor;
    await cache.pin([id], 'golden');
    expect(await cache.discard([id])).toEqual({ removedPacks: [], referencedPacks: [], pinnedPacks: [id], bytes: 0 });
    expectBytes(await cache.readChunks(id, 0, 11), pack.bytes);
    expect(knownIds(cache)).toEqual([id]);
    await cache.unpin('golden');
    expect(await cache.discard([id])).toMatchObject({ removedPacks: [id] });
    await expectForgotten(cache, pack);
  });

  test('hides a discarded pack immediately, but keeps it readable until its last reference is released', async () => {
    const cache = await open();
    const pack = await addWhole(cache, { seed: 1 });
    const { id } = pack.descriptor;
    const [first, second] = [cache.reference([id]), cache.reference([id])];
    const present = cache.present(id);
    const notified: string[] = [];
    cache.onAbsent((absent) => notified.push(absent));
    expect(await cache.discard([id])).toEqual({
      removedPacks: [],
      referencedPacks: [id],
      pinnedPacks: [],
      bytes: pack.bytes.length,
    });
    expect(notified).toEqual([id]);
    await expectForgotten(cache, pack);
    expect(cache.usage()).toMatchObject({ packs: 0, presentBytes: 0, cachedBytes: 0 });
    expect(await cache.discard([id])).toMatchObject({ removedPacks: [], referencedPacks: [] });
    first.release();
    expect((await cache.findPack(id))?.id).toBe(id);
    expectBytes(await cache.readChunks(id, 0, 11), pack.bytes);
    expectBytes(await cache.readChunks(id, 4, 4), pack.run(4, 4));
    expect(cache.readable(id)).toEqual(present);
    second.release();
    await untilRemoved(cache, id);
    expect(cache.readable(id)).toBeUndefined();
    expect(notified).toEqual([id]);
  });

  test('restores the chunks of a discarded pack that is re-added while still referenced', async () => {
    const cache = await open();
    const pack = samplePack({ seed: 1 });
    const { id } = pack.descriptor;
    await cache.addPack(pack.descriptor);
    await cache.writePiece(pack.piece(0));
    const reference = cache.reference([id]);
    await cache.discard([id]);
    const notified: unknown[] = [];
    cache.onPresent((...present) => notified.push(present));
    await cache.addPack(pack.descriptor);
    expect(notified).toEqual([[id, 0, 0b1111]]);
    reference.release();
    expect(knownIds(cache)).toEqual([id]);
    await cache.writePiece(pack.piece(1));
    expectBytes(await cache.readChunks(id, 0, 8), pack.run(0, 8));
    expect(await cache.findChunks(digestsOf(pack, [2]), { scopes })).toEqual([{ pack: id, chunk: 2 }]);
    expect(await cache.evict(0)).toMatchObject({ evictedPacks: 1 });
  });
}

/** Tests for packs that are re-added after a discard, or used during one. */
export function readdingTests({ open, subject }: SuiteContext, { capabilities }: PackCacheHarness): void {
  test('re-adds a fully removed pack as empty and writable', async () => {
    const cache = await open();
    for (const isReferenced of [false, true]) {
      const pack = await addWhole(cache, { seed: 1 });
      const { id } = pack.descriptor;
      const reference = cache.reference(isReferenced ? [id] : []);
      await cache.discard([id]);
      reference.release();
      await untilRemoved(cache, id);
      await cache.addPack(pack.descriptor);
      expect(countChunks(cache.present(id) ?? { chunkCount: 8, bits: Uint8Array.of(0xff) })).toBe(0);
      await expectCode(cache.readChunks(id, 0, 1), 'CACHE_CHUNK_ABSENT');
      await cache.writePiece(pack.piece(1));
      expectBytes(await cache.readChunks(id, 4, 4), pack.run(4, 4));
      expect(await cache.findChunks(digestsOf(pack, [0, 5]), { scopes })).toEqual([undefined, { pack: id, chunk: 5 }]);
    }
  });

  test('leaves a pack writable and either complete or empty when addPack races with discard', async () => {
    const cache = await open();
    for (let round = 0; round < 10; round += 1) {
      const pack = await addWhole(cache, { seed: 1 });
      const { id } = pack.descriptor;
      const reference = cache.reference(round % 2 === 0 ? [id] : []);
      const discarding = cache.discard([id]);
      reference.release();
      await Promise.all([discarding, cache.addPack(pack.descriptor)]);
      await cache.addPack(pack.descriptor);
      const known = cache.present(id);
      expect(known && [0, 11].includes(countChunks(known))).toBe(true);
      await cache.writePiece(pack.piece(1));
      expectBytes(await cache.readChunks(id, 4, 4), pack.run(4, 4));
      await cache.evict(0);
    }
  });

  test('returns correct data or an error, never corrupt data, when a read races with discard', async () => {
    const cache = await open();
    const pack = samplePack({ seed: 1, chunkCount: 64 });
    const { id } = pack.descriptor;
    for (let round = 0; round < 10; round += 1) {
      await addWhole(cache, { seed: 1, chunkCount: 64 });
      const reads = Array.from({ length: 16 }, (_, piece) => cache.readChunks(id, piece * 4, 4));
      const [, ...outcomes] = await Promise.allSettled([cache.discard([id]), ...reads]);
      for (const [piece, outcome] of outcomes.entries()) {
        if (outcome.status === 'fulfilled') expectBytes(outcome.value, pack.run(piece * 4, 4));
        else expect(['CACHE_CHUNK_ABSENT', 'CACHE_PACK_UNKNOWN']).toContain(outcome.reason.code);
      }
    }
  });

  if (capabilities.isDurable) {
    test('does not restore discarded packs after a restart, unless they were added again', async () => {
      const { cache, reopen } = await subject();
      const packs: SamplePack[] = [];
      for (const seed of [1, 2, 3]) packs.push(await addWhole(cache, { seed }));
      await cache.sync();
      const [gone, referenced, again] = packs as [SamplePack, SamplePack, SamplePack];
      cache.reference([referenced.descriptor.id, again.descriptor.id]);
      await cache.discard(packs.map(({ descriptor }) => descriptor.id));
      await cache.addPack(again.descriptor);
      const reopened = await reopen?.();
      if (!reopened) throw new TypeError('the harness of a durable cache must provide reopen');
      for (const pack of [gone, referenced]) await expectForgotten(reopened, pack);
      expect(await reopened.findPack(referenced.descriptor.id)).toBeUndefined();
      expectBytes(await reopened.readChunks(again.descriptor.id, 0, 11), again.bytes);
      expect((await reopened.verify()).strayFiles).toEqual([]);
    });
  }
}

/** Asserts that the pack is unknown to callers that hold no reference to it. */
async function expectForgotten(cache: PackCache, pack: SamplePack): Promise<void> {
  const { id } = pack.descriptor;
  expect(knownIds(cache)).not.toContain(id);
  expect(cache.present(id)).toBeUndefined();
  expect(await cache.findChunks(digestsOf(pack, [0]), { scopes, allowAbsent: true })).toEqual([undefined]);
  await expectCode(cache.writePiece(pack.piece(0)), 'CACHE_PACK_UNKNOWN');
}

/**
 * Waits for a discarded pack to be removed, which happens asynchronously after its last reference is released. Each
 * call in the loop lets the cache make progress.
 */
async function untilRemoved(cache: PackCache, id: PackId): Promise<void> {
  while (await cache.findPack(id)) await cache.sync();
}
