import { chunkDigest, digestOf, limits, publicScope } from '@quarry/content';
import type { PackId } from '@quarry/content';
import { createMemoryPackCache } from '@quarry/content/memory';
import { describe, expect, test } from 'vitest';
import { PackWriter } from '../src/ingest/pack-writer.ts';
import { createCompute } from '../src/threads/compute.ts';

const compute = createCompute({ maxThreads: 0 });
const options = { dedupScope: publicScope };

function chunk(number: number): { readonly key: string; readonly bytes: Buffer; readonly digest: Uint8Array } {
  const bytes = Buffer.alloc(8);
  bytes.writeDoubleLE(number + 1);
  return { key: `${number}`, bytes, digest: digestOf(bytes) };
}

describe('PackWriter', () => {
  test('fills packs sequentially, in the order in which chunks are added', async () => {
    const cache = createMemoryPackCache();
    const held: PackId[] = [];
    const writer = new PackWriter({ cache, compute }, { ...options, onPack: (pack) => held.push(pack) });
    const count = 2 * limits.maxChunksPerPack + 100;
    for (let number = 0; number < count; number += 1) {
      const { key, bytes, digest } = chunk(number);
      const location = { packNumber: Math.floor(number / 4096), chunk: number % 4096 };
      expect(writer.add(key, digest, bytes)).toEqual(location);
      expect(writer.find(key)).toEqual(location);
      if (number % 1000 === 0) await writer.awaitSpace();
    }
    const ids = await writer.finish();
    expect(held).toEqual(ids);
    expect(await Promise.all(ids.map(async (id) => (await cache.findPack(id))?.chunkCount))).toEqual([4096, 4096, 100]);
    for (const number of [0, 4095, 4096, 8191, 8192, count - 1]) {
      const pack = ids[Math.floor(number / 4096)] as PackId;
      const { bytes, digest } = chunk(number);
      const descriptor = await cache.findPack(pack);
      expect(descriptor && Buffer.from(chunkDigest(descriptor, number % 4096))).toEqual(Buffer.from(digest));
      expect(Buffer.from(await cache.readChunks(pack, number % 4096, 1))).toEqual(bytes);
    }
  });

  test.each([1, 4095, 4096, 4097])('caches every chunk when %i are added', async (count) => {
    const cache = createMemoryPackCache();
    const writer = new PackWriter({ cache, compute }, { ...options, onPack: () => {} });
    for (let number = 0; number < count; number += 1) {
      const { key, bytes, digest } = chunk(number);
      writer.add(key, digest, bytes);
    }
    await writer.finish();
    expect(cache.usage().presentBytes).toBe(count * 8);
  });

  test('finds a chunk until forget is called for its pack', async () => {
    const cache = createMemoryPackCache();
    const writer = new PackWriter({ cache, compute }, { ...options, onPack: () => {} });
    for (let number = 0; number < limits.maxChunksPerPack; number += 1) {
      const { key, bytes, digest } = chunk(number);
      writer.add(key, digest, bytes);
    }
    const ids = await writer.finish();
    expect(writer.finishedPacks).toBe(1);
    expect(await cache.findChunks(chunk(7).digest, { scopes: [publicScope] })).toEqual([{ pack: ids[0], chunk: 7 }]);
    expect(writer.find('7')).toEqual({ packNumber: 0, chunk: 7 });
    writer.forget(0);
    expect(writer.find('7')).toBeDefined();
    writer.forget(1);
    expect(writer.find('7')).toBeUndefined();
  });

  test('runs whenWritten callbacks in order once the added data has been written', async () => {
    const writer = new PackWriter({ cache: createMemoryPackCache(), compute }, { ...options, onPack: () => {} });
    const written: string[] = [];
    writer.whenWritten(() => written.push('nothing'));
    expect(written).toEqual(['nothing']);
    for (const number of [1, 2, 3]) {
      const { key, bytes, digest } = chunk(number);
      writer.add(key, digest, bytes);
      writer.whenWritten(() => written.push(key));
    }
    expect(written).toEqual(['nothing']);
    await writer.finish();
    expect(written).toEqual(['nothing', '1', '2', '3']);
  });

  test('keeps finished packs and drops the unfinished one when discarded', async () => {
    const cache = createMemoryPackCache();
    const writer = new PackWriter({ cache, compute }, { ...options, onPack: () => {} });
    for (let number = 0; number < limits.maxChunksPerPack + 5; number += 1) {
      const { key, bytes, digest } = chunk(number);
      writer.add(key, digest, bytes);
    }
    while (writer.finishedPacks === 0) await new Promise((resolve) => setImmediate(resolve));
    await writer.discard();
    expect(cache.usage()).toMatchObject({ packs: 1, presentBytes: 8 * limits.maxChunksPerPack });
  });

  test('creates no pack if no chunks were added', async () => {
    const cache = createMemoryPackCache();
    const writer = new PackWriter({ cache, compute }, { ...options, onPack: () => {} });
    expect(await writer.finish()).toEqual([]);
    expect(cache.usage().packs).toBe(0);
  });
});
