import { tmpdir } from 'node:os';
import { expect, test } from 'vitest';
import { samplePack } from '@quarry/content/conformance';
import { createTestNode } from '../../../../image/test/support/test-node.ts';
import { createPreparerSpace } from '../../../src/features/nova/preparer-space.ts';

test('concurrent unshelves share the unpinned space of a full cache', async () => {
  const { cache } = createTestNode();
  const pinned = samplePack({ seed: 1, chunkCount: 4 });
  const unused = samplePack({ seed: 2, chunkCount: 4 });
  for (const pack of [pinned, unused]) {
    await cache.addPack(pack.descriptor);
    for (const piece of pack.pieces()) await cache.writePiece(piece);
  }
  await cache.pin([pinned.descriptor.id], 'test');
  const capacityBytes = unused.bytes.length;
  const space = createPreparerSpace(
    {
      cache,
      cacheBudget: { reachableBytes: async () => Infinity, freeBytes: async () => 0 },
      stayWithinBudget: async () => {},
    },
    { instancesPath: tmpdir(), dataDirectory: tmpdir(), maxBytes: pinned.bytes.length + capacityBytes },
  );

  expect(await space.reserveInCache(capacityBytes + 1)).toBeUndefined();
  const [first, second] = await Promise.all([space.reserveInCache(capacityBytes), space.reserveInCache(1)]);
  expect([first, second]).toEqual([expect.anything(), undefined]);
  first?.[Symbol.dispose]();
  expect(await space.reserveInCache(capacityBytes)).toBeDefined();
  expect(cache.usage().cachedBytes).toBe(pinned.bytes.length + capacityBytes);
});

test("keeps the free space reserve if the cache is on a different disk from Nova's instances", async () => {
  const cacheBudget = { reachableBytes: async () => 100, freeBytes: async () => 10 };
  const space = createPreparerSpace(
    { ...createTestNode(), cacheBudget, stayWithinBudget: async () => {} },
    { instancesPath: '/proc', dataDirectory: tmpdir(), maxBytes: 1000 },
  );
  expect([await space.reserveInCache(11), await space.reserveInCache(10)]).toEqual([undefined, expect.anything()]);
});
