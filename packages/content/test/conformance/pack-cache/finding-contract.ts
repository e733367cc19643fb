import { expect, test } from 'vitest';
import { dedupScope, publicScope } from '../../../src/ids.ts';
import { digestsOf, samplePack } from '../sample-pack.ts';
import { addWhole } from './subject.ts';
import type { SuiteContext } from './subject.ts';

const red = dedupScope('project:red');
const blue = dedupScope('project:blue');

export function findingTests({ open }: SuiteContext): void {
  test('returns one result per digest in request order, with undefined for unknown digests', async () => {
    const cache = await open();
    const pack = await addWhole(cache, { seed: 1 });
    const unknownPack = samplePack({ seed: 2 });
    const requested = Buffer.concat([digestsOf(pack, [7]), digestsOf(unknownPack, [0]), digestsOf(pack, [0, 7])]);
    expect(await cache.findChunks(requested, { scopes: [publicScope] })).toEqual([
      { pack: pack.descriptor.id, chunk: 7 },
      undefined,
      { pack: pack.descriptor.id, chunk: 0 },
      { pack: pack.descriptor.id, chunk: 7 },
    ]);
  });

  test('looks up thousands of digests in one call', async () => {
    const cache = await open();
    const pack = await addWhole(cache, { seed: 1, chunkCount: 3000, chunkBytes: (chunk) => 20 + (chunk % 3) });
    const found = await cache.findChunks(pack.descriptor.digests, { scopes: [publicScope] });
    expect(found).toEqual(Array.from({ length: 3000 }, (_, chunk) => ({ pack: pack.descriptor.id, chunk })));
  });

  test('returns nothing for an empty digest list, and throws a TypeError for a partial digest', async () => {
    const cache = await open();
    expect(await cache.findChunks(new Uint8Array(0), { scopes: [publicScope] })).toEqual([]);
    await expect(cache.findChunks(new Uint8Array(33), { scopes: [publicScope] })).rejects.toThrow(TypeError);
  });

  test('finds a known but absent chunk only with allowAbsent', async () => {
    const cache = await open();
    const pack = samplePack({ seed: 1 });
    await cache.addPack(pack.descriptor);
    const requested = digestsOf(pack, [2]);
    expect(await cache.findChunks(requested, { scopes: [publicScope] })).toEqual([undefined]);
    expect(await cache.findChunks(requested, { scopes: [publicScope], allowAbsent: true })).toEqual([
      { pack: pack.descriptor.id, chunk: 2 },
    ]);
    await cache.writePiece(pack.piece(0, 0b0100));
    expect(await cache.findChunks(requested, { scopes: [publicScope] })).toEqual([
      { pack: pack.descriptor.id, chunk: 2 },
    ]);
  });

  test('finds chunks only in the requested dedup scopes', async () => {
    const cache = await open();
    const ours = await addWhole(cache, { seed: 1, dedupScope: red });
    const requested = digestsOf(ours, [0]);
    expect(await cache.findChunks(requested, { scopes: [blue, publicScope], allowAbsent: true })).toEqual([undefined]);
    expect(await cache.findChunks(requested, { scopes: [], allowAbsent: true })).toEqual([undefined]);
    expect(await cache.findChunks(requested, { scopes: [publicScope, red] })).toEqual([
      { pack: ours.descriptor.id, chunk: 0 },
    ]);
  });

  test('reports that a public pack is open to all nodes and a private pack requires its secret', async () => {
    const cache = await open();
    const publicPack = samplePack({ seed: 1 }).descriptor;
    const secret = samplePack({ seed: 1, dedupScope: red }).descriptor;
    for (const descriptor of [publicPack, secret]) await cache.addPack(descriptor);
    expect(cache.access(publicPack.id)).toEqual({ kind: 'open' });
    expect(cache.access(secret.id)).toEqual({ kind: 'secret', secret: secret.secret });
    expect(cache.access(samplePack({ seed: 2, dedupScope: red }).descriptor.id)).toBeUndefined();
  });

  test('prefers the pack in which a shared chunk is present over packs in which it is absent', async () => {
    const cache = await open();
    const common = samplePack({ seed: 9 }).chunk(0);
    const first = samplePack({ seed: 1, shared: [common] });
    const second = samplePack({ seed: 2, shared: [common] });
    const third = samplePack({ seed: 3, shared: [common] });
    for (const { descriptor } of [first, second, third]) await cache.addPack(descriptor);
    await cache.writePiece(second.piece(0));
    const found = await cache.findChunks(digestsOf(first, [0]), { scopes: [publicScope], allowAbsent: true });
    expect(found).toEqual([{ pack: second.descriptor.id, chunk: 0 }]);
  });

  test('prefers a present chunk in the last dedup scope over an absent chunk in the first', async () => {
    const cache = await open();
    const common = samplePack({ seed: 9 }).chunk(0);
    const absent = samplePack({ seed: 1, dedupScope: red, shared: [common] });
    await cache.addPack(absent.descriptor);
    const present = await addWhole(cache, { seed: 2, shared: [common] });
    const found = await cache.findChunks(digestsOf(absent, [0]), { scopes: [red, publicScope], allowAbsent: true });
    expect(found).toEqual([{ pack: present.descriptor.id, chunk: 0 }]);
  });

  test('no longer finds the chunks of an evicted pack, except those that another pack also contains', async () => {
    const cache = await open();
    const common = samplePack({ seed: 9 }).chunk(0);
    const evicted = await addWhole(cache, { seed: 1, shared: [common] });
    const kept = await addWhole(cache, { seed: 2, shared: [common] });
    await cache.evict(kept.bytes.length);
    const requested = digestsOf(evicted, [0, 1]);
    expect(await cache.findChunks(requested, { scopes: [publicScope], allowAbsent: true })).toEqual([
      { pack: kept.descriptor.id, chunk: 0 },
      undefined,
    ]);
  });
}
