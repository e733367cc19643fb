import { createMemoryPackStore } from '@quarry/content/memory';
import { samplePack } from '@quarry/content/conformance';
import { expect, test } from 'vitest';
import { createArrivals } from '../src/stream/streamed-steps.ts';

test('only chunks that arrive while an image is read count as just hashed', async () => {
  const store = createMemoryPackStore();
  const pack = samplePack({ seed: 1, chunkCount: 12 });
  const { descriptor } = pack;
  const { chunksPerPiece } = descriptor;
  await store.addPack(descriptor);
  await store.writePiece(pack.piece(0));
  const arrivals = createArrivals(store, new Set([descriptor.id]));
  const brought = (firstChunk: number, count: number): boolean =>
    arrivals.hasBrought([{ descriptor, firstChunk, count, at: 0, length: 0 }]);
  await store.writePiece(pack.piece(1));
  expect(brought(chunksPerPiece, chunksPerPiece)).toBe(true);
  expect(brought(0, 1)).toBe(false);
  expect(brought(chunksPerPiece - 1, 2)).toBe(false);
  arrivals.stop();
});
