import { fullChunkSet } from '@quarry/content';
import type { PackCache } from '@quarry/content';
import { samplePack } from '@quarry/content/conformance';
import { createMemoryPackCache } from '@quarry/content/memory';
import { describe, expect, test } from 'vitest';
import { planFetch, type FetchPlan } from '../src/file/plan-fetch.ts';

const wanted = samplePack({ seed: 1, chunkCount: 1001 });

/** Plans a fetch of the entire pack against a cache that has some of its chunks in another image's pack. */
async function planWith(
  shared: readonly number[],
): Promise<{ readonly plan: FetchPlan; readonly requestedFor: number }> {
  const cache = createMemoryPackCache();
  const other = samplePack({ seed: 2, chunkCount: 3, shared: shared.map((chunk) => wanted.chunk(chunk)) });
  await cache.addPack(other.descriptor);
  for (const piece of other.pieces()) await cache.writePiece(piece);
  let requestedFor = 0;
  const findChunks: PackCache['findChunks'] = (digests, options) => {
    requestedFor += digests.length / 32;
    return cache.findChunks(digests, options);
  };
  const needs = new Map([[wanted.descriptor.id, fullChunkSet(wanted.descriptor.chunkCount)]]);
  const present: PackCache['present'] = (pack) => cache.present(pack);
  const plan = await planFetch(
    { cache: { present, findChunks, access: (pack) => cache.access(pack) } },
    needs,
    () => wanted.descriptor,
  );
  await cache.close();
  return { plan, requestedFor };
}

describe('fetch plan for a large pack', () => {
  test.for([0, 1, 5, 504, 993])(
    'finds all local duplicates if eight consecutive chunks are cached, starting at chunk %i',
    async (first) => {
      const shared = Array.from({ length: 8 }, (_, i) => first + i);
      const { plan } = await planWith([...shared, 300]);
      const copied = plan.copies.flatMap(({ copies }) => copies.map(({ chunk }) => chunk));
      expect(copied.sort((a, b) => a - b)).toEqual([...shared, 300].sort((a, b) => a - b));
    },
  );

  test('looks up only an eighth of the chunks if the pack shares nothing with the cache', async () => {
    const { plan, requestedFor } = await planWith([]);
    expect(plan.copies).toEqual([]);
    expect(plan.wants).toEqual([{ pack: wanted.descriptor.id, chunks: fullChunkSet(wanted.descriptor.chunkCount) }]);
    expect(requestedFor).toBe(126);
  });
});
