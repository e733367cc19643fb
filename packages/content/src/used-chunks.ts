import { addRun, createChunkSet } from './chunk-set.ts';
import type { ChunkSet } from './chunk-set.ts';
import { ZEROS } from './extents.ts';
import type { PackId } from './ids.ts';
import type { Manifest } from './manifest.ts';

export interface UsedChunks {
  readonly chunks: ReadonlyMap<PackId, ChunkSet>;
  /** The mean size of the used chunks of each pack. */
  readonly meanChunkBytes: ReadonlyMap<PackId, number>;
}

/**
 * Returns the chunks that an image uses, for reporting. Returns undefined if `chunkCountOf` does not know one of the
 * packs. Unlike `chunkNeeds`, this reads no descriptors and performs no validation, because the descriptors of a
 * seeder's images can add up to many GiB.
 */
export function usedChunks(
  manifest: Manifest,
  chunkCountOf: (pack: PackId) => number | undefined,
): UsedChunks | undefined {
  const uses: { readonly pack: PackId; readonly set: ChunkSet; count: number; bytes: number }[] = [];
  for (const pack of manifest.packs) {
    const chunkCount = chunkCountOf(pack);
    if (chunkCount === undefined) return undefined;
    uses.push({ pack, set: createChunkSet(chunkCount), count: 0, bytes: 0 });
  }
  const { offsets, packs, firstChunks, chunkCounts } = manifest.extents;
  for (let i = 0; i < packs.length; i += 1) {
    const use = uses[packs[i] ?? ZEROS];
    if (!use) continue;
    addRun(use.set, firstChunks[i] ?? 0, chunkCounts[i] ?? 0);
    use.count += chunkCounts[i] ?? 0;
    use.bytes += (offsets[i + 1] ?? 0) - (offsets[i] ?? 0);
  }
  return {
    chunks: new Map(uses.map(({ pack, set }) => [pack, set])),
    meanChunkBytes: new Map(uses.map(({ pack, count, bytes }) => [pack, bytes / count])),
  };
}
