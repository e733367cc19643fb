import { cdc64k, createManifestBuilder, limits, publicScope } from '@quarry/content';
import type { ManifestBuilder, PackCache } from '@quarry/content';
import { createMemoryPackCache } from '@quarry/content/memory';
import { describe, expect, test } from 'vitest';
import { ChunkPacker } from '../src/ingest/chunk-packer.ts';
import { createCompute } from '../src/threads/compute.ts';

const compute = createCompute({ maxThreads: 0 });
const options = { dedupScope: publicScope };

/** Returns an 8-byte chunk that is unique to `number`. */
function chunk(number: number): Buffer {
  const bytes = Buffer.alloc(8);
  bytes.writeDoubleLE(number + 1);
  return bytes;
}

/** Returns a manifest builder that accepts these tiny chunks, and records each one's pack and index. */
function createListingBuilder(): ManifestBuilder & { readonly places: string[] } {
  const places: string[] = [];
  return {
    ...createManifestBuilder({ dedupScope: publicScope, chunker: cdc64k }),
    places,
    addZeros: (length) => void places.push(`${length} zeros`),
    addChunks(pack, { firstChunk, chunkCount }) {
      for (let i = 0; i < chunkCount; i += 1) places.push(`${pack.slice(0, 8)} ${firstChunk + i}`);
    },
  };
}

/** Wraps a cache so that `findChunks` holds back its result until `gate` resolves. */
function withDelayedLookups(cache: PackCache, gate: () => Promise<void>): PackCache {
  return {
    ...cache,
    async findChunks(digests, requested) {
      const answer = await cache.findChunks(digests, requested);
      await gate();
      return answer;
    },
  };
}

describe('ChunkPacker', () => {
  test('stores a chunk only once when its pack is finished while a lookup is in flight', async () => {
    const cache = createMemoryPackCache();
    let lookups = 0;
    const untilFinished = async (): Promise<void> => {
      lookups += 1;
      if (lookups === 1) return;
      while (cache.usage().packs === 0) await new Promise((resolve) => setImmediate(resolve));
      await new Promise((resolve) => setImmediate(resolve));
    };
    const packer = new ChunkPacker({ cache: withDelayedLookups(cache, untilFinished), compute }, options);
    for (let number = 0; number < limits.maxChunksPerPack; number += 1) packer.add([chunk(number)]);
    await packer.endBatch(() => {});
    packer.add([chunk(7)]); // looked up before its pack has been started
    await packer.endBatch(() => {});
    packer.add([chunk(8)]);
    await packer.endBatch(() => {});
    const builder = createListingBuilder();
    expect(await packer.finish(builder)).toMatchObject({ newPacks: 1, newBytes: 8 * 4096, repeatedBytes: 16 });
    const [pack] = [...cache.inventory()].map((each) => each.pack.slice(0, 8));
    expect(builder.places.slice(4096)).toEqual([`${pack} 7`, `${pack} 8`]);
  });

  test('fills several packs in turn, and deduplicates against chunks in each of them', async () => {
    const cache = createMemoryPackCache();
    const packer = new ChunkPacker({ cache, compute }, options);
    const numbers = [...Array.from({ length: 9000 }, (_, i) => i), 3, 5000, 8999, 4095, 4096];
    for (const [i, number] of numbers.entries()) {
      packer.add([chunk(number)]);
      if (i % 100 === 99) await packer.endBatch(() => {});
    }
    await packer.endBatch(() => {});
    const builder = createListingBuilder();
    expect(await packer.finish(builder)).toMatchObject({ newPacks: 3, newBytes: 8 * 9000, repeatedBytes: 8 * 5 });
    const { places } = builder;
    expect(places.slice(9000)).toEqual([places[3], places[5000], places[8999], places[4095], places[4096]]);
    expect(new Set(places.slice(0, 9000)).size).toBe(9000);
  });

  test("signals when a batch's buffers can be reused, even if the batch has no new chunks", async () => {
    const packer = new ChunkPacker({ cache: createMemoryPackCache(), compute }, options);
    const written: string[] = [];
    for (const [name, number] of [
      ['new', 1],
      ['the same', 1],
      ['zeros', -1],
    ] as const) {
      packer.add([chunk(number)]);
      await packer.endBatch(() => written.push(name));
    }
    await packer.finish(createListingBuilder());
    expect(written).toEqual(['new', 'the same', 'zeros']);
  });
});
