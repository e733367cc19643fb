/** Selects chunks of a manifest that is cut every 64 KiB, as each raw image is. That needs no descriptors. */
import { addRun, createChunkSet, hasChunk, limits } from '@quarry/content';
import type { ChunkSet, Manifest, PackId, PackCache } from '@quarry/content';
import { extentAtOffset, rangeOf, type ImageRange } from './image-steps.ts';

/** Whether a chunk belongs to a selection. `chunk` is its number within the pack. */
export type ChunkTest = (pack: PackId, chunk: number) => boolean;

const CHUNK_BYTES = limits.fixedChunkBytes;

/** Selects the chunks of these sets. */
export function chunksInSets(sets: ReadonlyMap<PackId, ChunkSet | undefined>): ChunkTest {
  return (pack, chunk) => {
    const set = sets.get(pack);
    return set !== undefined && hasChunk(set, chunk);
  };
}

/** Selects the chunks that the ranges touch. Default: all chunks of the image. */
export function chunksInImage(manifest: Manifest, ranges?: readonly ImageRange[]): ChunkTest {
  const sets = new Map<PackId, ChunkSet>();
  for (const { pack, first, count } of runsIn(manifest, ranges)) {
    const set = sets.get(pack) ?? createChunkSet(limits.maxChunksPerPack);
    addRun(set, first, count);
    sets.set(pack, set);
  }
  return chunksInSets(sets);
}

/** The parts of the ranges whose chunks pass the test, in whole chunks and without zeros. Default: of the image. */
export function selectRanges(manifest: Manifest, test: ChunkTest, ranges?: readonly ImageRange[]): ImageRange[] {
  const selected: { from: number; to: number }[] = [];
  for (const { pack, first, count, offset } of runsIn(manifest, ranges))
    for (let i = 0; i < count; i += 1) {
      if (!test(pack, first + i)) continue;
      const from = offset + i * CHUNK_BYTES;
      const to = Math.min(from + CHUNK_BYTES, manifest.imageBytes);
      const last = selected.at(-1);
      if (last?.to === from) last.to = to;
      else selected.push({ from, to });
    }
  return selected;
}

/** Like `selectRanges`, for the chunks that the cache lacks now. */
export function findAbsentRanges(
  cache: Pick<PackCache, 'present'>,
  manifest: Manifest,
  ranges?: readonly ImageRange[],
): ImageRange[] {
  const isPresent = chunksInSets(new Map(manifest.packs.map((pack) => [pack, cache.present(pack)])));
  return selectRanges(manifest, (pack, chunk) => !isPresent(pack, chunk), ranges);
}

/** The size of the ranges together. */
export function bytesInRanges(ranges: readonly ImageRange[]): number {
  return ranges.reduce((sum, { from, to }) => sum + to - from, 0);
}

/** Yields the consecutive chunks of one pack that the ranges touch. `offset` is their place in the image. */
function* runsIn(manifest: Manifest, ranges: readonly ImageRange[] = [rangeOf(manifest.imageBytes)]) {
  const { count, offsets, packs, firstChunks, chunkCounts } = manifest.extents;
  for (const { from, to } of ranges)
    for (let i = extentAtOffset(manifest, from); i < count && (offsets[i] ?? 0) < to; i += 1) {
      const pack = manifest.packs[packs[i] ?? -1];
      if (pack === undefined) continue;
      const start = offsets[i] ?? 0;
      const skipped = Math.max(0, Math.floor((from - start) / CHUNK_BYTES));
      const end = Math.min(chunkCounts[i] ?? 0, Math.ceil((to - start) / CHUNK_BYTES));
      const first = (firstChunks[i] ?? 0) + skipped;
      yield { pack, first, count: end - skipped, offset: start + skipped * CHUNK_BYTES };
    }
}
