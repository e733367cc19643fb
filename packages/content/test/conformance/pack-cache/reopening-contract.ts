import { expect, test } from 'vitest';
import { chunksOf, createChunkSet, fullChunkSet } from '../../../src/chunk-set.ts';
import { dedupScope, publicScope } from '../../../src/ids.ts';
import type { PackCache } from '../../../src/ports/pack-cache.ts';
import { digestsOf, samplePack } from '../sample-pack.ts';
import { addWhole, expectBytes, knownIds } from './subject.ts';
import type { SuiteContext, PackCacheSubject } from './subject.ts';

export function reopeningTests({ subject }: SuiteContext): void {
  const reopened = async ({ reopen }: PackCacheSubject): Promise<PackCache> => {
    if (!reopen) throw new TypeError('the harness of a durable cache must provide reopen');
    return await reopen();
  };

  test('retains packs, present chunks and the digest index after reopening', async () => {
    const subjectCache = await subject();
    const whole = await addWhole(subjectCache.cache, { seed: 1 });
    const partial = samplePack({ seed: 2 });
    await subjectCache.cache.addPack(partial.descriptor);
    await subjectCache.cache.writePiece(partial.piece(1, 0b0110));
    const usage = subjectCache.cache.usage();
    const cache = await reopened(subjectCache);
    expect(cache.usage()).toEqual(usage);
    expectBytes(await cache.readChunks(whole.descriptor.id, 0, 11), whole.bytes);
    expect([...chunksOf(cache.present(partial.descriptor.id) ?? createChunkSet(1))]).toEqual([5, 6]);
    expectBytes(await cache.readChunks(partial.descriptor.id, 5, 2), partial.run(5, 2));
    expect((await cache.findPack(partial.descriptor.id))?.offsets).toEqual(partial.descriptor.offsets);
    expect(await cache.findChunks(digestsOf(whole, [3]), { scopes: [publicScope] })).toEqual([
      { pack: whole.descriptor.id, chunk: 3 },
    ]);
    await cache.writePiece(partial.piece(1));
    expectBytes(await cache.readChunks(partial.descriptor.id, 4, 4), partial.run(4, 4));
  });

  test("retains a pack's access rule after reopening", async () => {
    const subjectCache = await subject();
    const ours = await addWhole(subjectCache.cache, { seed: 1, dedupScope: dedupScope('project:red') });
    const { secret } = ours.descriptor;
    const cache = await reopened(subjectCache);
    expect(cache.access(ours.descriptor.id)).toEqual({ kind: 'secret', secret });
    expect(await cache.findPack(ours.descriptor.id)).toEqual(ours.descriptor);
    expectBytes(await cache.readChunks(ours.descriptor.id, 0, 11), ours.bytes);
  });

  test('retains a finished stage after reopening, and removes an unfinished one', async () => {
    const subjectCache = await subject();
    const pack = samplePack({ seed: 1 });
    const stage = await subjectCache.cache.stagePack();
    await stage.append([pack.bytes]);
    await stage.finish(pack.descriptor);
    const unfinished = await subjectCache.cache.stagePack();
    await unfinished.append([pack.bytes]);
    const cache = await reopened(subjectCache);
    expect(knownIds(cache)).toEqual([pack.descriptor.id]);
    expectBytes(await cache.readChunks(pack.descriptor.id, 0, 11), pack.bytes);
    expect((await cache.verify()).strayFiles).toEqual([]);
  });

  test('retains pins but not references after reopening', async () => {
    const subjectCache = await subject();
    const pinned = await addWhole(subjectCache.cache, { seed: 1 });
    const referenced = await addWhole(subjectCache.cache, { seed: 2 });
    await subjectCache.cache.pin([pinned.descriptor.id], 'golden');
    subjectCache.cache.reference([referenced.descriptor.id]);
    const cache = await reopened(subjectCache);
    expect(await cache.pins()).toEqual(new Map([['golden', [pinned.descriptor.id]]]));
    expect(cache.usage().pinnedPacks).toBe(1);
    await cache.evict(0);
    expect(knownIds(cache)).toEqual([pinned.descriptor.id]);
    await cache.unpin('golden');
    const again = await reopened({ ...subjectCache, cache });
    expect(await again.pins()).toEqual(new Map());
  });

  test('retains the LRU order after reopening', async () => {
    const subjectCache = await subject();
    const a = await addWhole(subjectCache.cache, { seed: 1 });
    const b = await addWhole(subjectCache.cache, { seed: 2 });
    await subjectCache.cache.sync();
    await subjectCache.cache.readChunks(a.descriptor.id, 0, 1);
    const cache = await reopened(subjectCache);
    await cache.evict(a.bytes.length);
    expect(knownIds(cache)).toEqual([a.descriptor.id]);
    expect(await cache.findPack(b.descriptor.id)).toBeUndefined();
  });

  test('does not restore dropped chunks or evicted packs after reopening', async () => {
    const subjectCache = await subject();
    const evicted = await addWhole(subjectCache.cache, { seed: 1 });
    const dropped = await addWhole(subjectCache.cache, { seed: 2 });
    await subjectCache.cache.sync();
    await subjectCache.cache.evict(dropped.bytes.length);
    await subjectCache.cache.dropChunks(dropped.descriptor.id, fullChunkSet(11));
    const cache = await reopened(subjectCache);
    expect(knownIds(cache)).toEqual([dropped.descriptor.id]);
    expect(cache.usage().presentBytes).toBe(0);
    const requested = Buffer.concat([digestsOf(evicted, [0]), digestsOf(dropped, [0])]);
    expect(await cache.findChunks(requested, { scopes: [publicScope], allowAbsent: true })).toEqual([
      undefined,
      { pack: dropped.descriptor.id, chunk: 0 },
    ]);
  });
}
