import { addRun, createChunkSet, fullPieceMask, pieceChunks } from '@quarry/content';
import type { PackCache } from '@quarry/content';
import { samplePack } from '@quarry/content/conformance';
import { createSeededRandom, errorCode } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { temporaryCache } from './temporary-cache.ts';

const samples = Array.from({ length: 5 }, (_, i) =>
  samplePack({
    seed: 700 + i,
    chunkCount: 50 + i,
    chunkBytes: (chunk) => 2000 + 13 * (chunk % 9),
  }),
);
/** Errors that are expected when other workers evict packs and drop chunks concurrently. */
const expected = new Set(['CACHE_PACK_UNKNOWN', 'CACHE_CHUNK_ABSENT']);

async function unlessGone(work: () => Promise<unknown>): Promise<void> {
  try {
    await work();
  } catch (error) {
    if (!expected.has(errorCode(error) ?? '')) throw error;
  }
}

/** Performs one random operation on packs that are shared with other workers. */
async function actAtRandom(cache: PackCache, below: (limit: number) => number): Promise<number> {
  const pack = samples[below(samples.length)] ?? samplePack({ seed: 0 });
  const { descriptor } = pack;
  const { id } = descriptor;
  const piece = below(descriptor.pieceCount);
  const mask = fullPieceMask(descriptor, piece) & (1 + below(15));
  const roll = below(20);
  let compared = 0;
  if (roll < 7) {
    await cache.addPack(descriptor);
    const written = below(2) === 0 || mask === 0 ? pack.piece(piece) : pack.piece(piece, mask);
    await unlessGone(() => cache.writePiece(written));
  } else if (roll < 14) {
    await unlessGone(async () => {
      const { first, count } = pieceChunks(descriptor, piece);
      const bytes = await cache.readChunks(id, first, count);
      expect(Buffer.compare(bytes, pack.run(first, count)), `piece ${piece} of ${id}`).toBe(0);
      compared += 1;
    });
  } else if (roll < 15) {
    const stage = await cache.stagePack();
    await Promise.all([stage.append([pack.bytes.subarray(0, 999)]), stage.append([pack.bytes.subarray(999)])]);
    await stage.finish(descriptor);
  } else if (roll < 16) {
    const chunks = createChunkSet(descriptor.chunkCount);
    addRun(chunks, below(40), 8);
    await cache.dropChunks(id, chunks);
  } else if (roll < 17) await cache.evict(below(3) * 100_000);
  else if (roll < 18) await cache.sync();
  else if (roll < 19) expect(await cache.verify()).toMatchObject({ badChunks: [], strayFiles: [] });
  else {
    const reference = cache.reference([id]);
    await unlessGone(() => cache.readChunks(id, pieceChunks(descriptor, piece).first, 1));
    reference.release();
  }
  return compared;
}

test('concurrent operations on the same packs never read incorrect data', async () => {
  const seed = Number(process.env.QUARRY_SEED ?? 20_260_102);
  const temporary = await temporaryCache({
    syncBytes: 100_000,
    syncDelayMs: 5,
    maxUnsyncedBytes: 150_000,
    maxOpenFiles: 2,
    descriptorCacheBytes: 4000,
  });
  try {
    const { packs } = temporary.cache;
    const workers = Array.from({ length: 8 }, async (_, worker) => {
      const random = createSeededRandom(seed + worker);
      let compared = 0;
      for (let i = 0; i < 150; i += 1)
        compared += await actAtRandom(packs, (limit) => Math.floor(random.next() * limit));
      return compared;
    });
    const compared = (await Promise.all(workers)).reduce((sum, count) => sum + count, 0);
    expect(compared, `seed ${seed}`).toBeGreaterThan(20);
    expect(await packs.verify()).toMatchObject({ badChunks: [], strayFiles: [] });
    const reopened = (await temporary.reopen()).packs;
    expect(await reopened.verify()).toMatchObject({ badChunks: [], strayFiles: [] });
  } finally {
    await temporary.dispose();
  }
});
