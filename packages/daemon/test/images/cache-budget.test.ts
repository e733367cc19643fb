import { samplePack } from '@quarry/content/conformance';
import { createMemoryPackCache } from '@quarry/content/memory';
import { createVirtualClock, silentLogger } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { createWarnings } from '../../src/common/warnings.ts';
import { allowedBytes, createCacheBudget } from '../../src/images/cache-budget.ts';
import { createMetrics } from '../../src/metrics/metrics.ts';

const limits = { maxBytes: 500, minFree: 0.1 };

test.for([
  ['cache.maxBytes if the disk has enough free space', 200, 700, 500],
  ['its current size plus the free space above the reserve', 200, 250, 350],
  ['less than its current size if other programs have used the reserve', 200, 40, 140],
  ['zero if even an empty cache would not restore the reserve', 20, 40, 0],
] as const)('the allowed cache size is %s', ([, cachedBytes, freeBytes, allowed]) => {
  expect(allowedBytes(cachedBytes, { freeBytes, totalBytes: 1000 }, limits)).toBe(allowed);
});

test('evicts images as other programs fill the disk, and warns for as long as the disk stays full', async () => {
  const clock = createVirtualClock();
  const warnings = createWarnings({ logger: silentLogger });
  const disk = { freeBytes: 700, totalBytes: 1000 };
  let cachedBytes = 200;
  const budget = createCacheBudget(
    {
      clock,
      logger: silentLogger,
      warnings,
      metrics: createMetrics(),
      readCapacity: async () => ({ ...disk }),
      cache: {
        usage: () => ({ packs: 1, presentBytes: cachedBytes, cachedBytes, pinnedPacks: 0 }),
        evictable: () => [],
        async evict(maxBytes) {
          const evictedBytes = cachedBytes - maxBytes;
          cachedBytes = maxBytes;
          disk.freeBytes += evictedBytes;
          return { evictedPacks: 1, evictedBytes, keptBytes: cachedBytes, protectedBytes: 0 };
        },
      },
    },
    limits,
  );
  budget.start();
  await clock.advance(20_000);
  expect(cachedBytes).toBe(200);

  disk.freeBytes = 30;
  await clock.advance(100);
  expect({ cachedBytes, ...disk }).toMatchObject({ cachedBytes: 130, freeBytes: 100 });
  expect(warnings.all).toEqual([]);

  disk.freeBytes = -100;
  await clock.advance(20_000);
  expect(cachedBytes).toBe(0);
  expect(warnings.all).toMatchObject([{ message: expect.stringContaining('the cache disk is nearly full') }]);

  disk.freeBytes = 500;
  await clock.advance(20_000);
  expect(warnings.all).toEqual([]);
  await budget.close();
});

test.for([
  { until: 'a seeder has had time to decide', waitMs: 31_000, freeBytes: 900 },
  { until: 'guests need the disk space', waitMs: 0, freeBytes: 99 },
])('an upload does not evict pinned replicas until $until', async ({ waitMs, freeBytes }) => {
  const clock = createVirtualClock();
  const cache = createMemoryPackCache();
  const packs = [1, 2, 3].map((seed) => samplePack({ seed, chunkCount: 1, chunkBytes: () => 16_384 }));
  for (const pack of packs) {
    await cache.addPack(pack.descriptor);
    await cache.writePiece(pack.piece(0));
  }
  const ids = packs.map(({ descriptor }) => descriptor.id);
  await cache.pin(ids.slice(0, 1), 'replica', { isWeak: true });
  cache.reference(ids.slice(2));
  const disk = { freeBytes: 900, totalBytes: 1000 };
  const parts = { clock, cache, logger: silentLogger, metrics: createMetrics(), readCapacity: async () => disk };
  const budget = createCacheBudget({ ...parts, warnings: createWarnings(parts) }, { ...limits, maxBytes: 20_000 });
  const kept = (): boolean[] => ids.map((id) => cache.present(id) !== undefined);

  budget.noteUpload();
  await budget.keep();
  expect(kept()).toEqual([true, false, true]);
  disk.freeBytes = freeBytes;
  await clock.advance(waitMs);
  await budget.keep();
  expect(kept()).toEqual([false, false, true]);
});
