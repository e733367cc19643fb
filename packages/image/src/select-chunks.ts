/**
 * Selects chunks of a manifest with fixed 64 KiB chunks, which includes every raw image. The fixed size means that no
 * descriptors are needed.
 */
import { addRun, createChunkSet, endOfGap, endOfRun, hasChunk, limits } from '@quarry/content';
import type { ChunkSet, Manifest, PackId, PackCache } from '@quarry/content';
import { extentAtOffset, rangeOf, type ImageRange } from './image-steps.ts';

/** Whether a chunk is selected. `chunk` is its index within the pack. */
export type ChunkTest = (pack: PackId, chunk: number) => boolean;

const CHUNK_BYTES = limits.fixedChunkBytes;

/** Selects the chunks that are in the given sets. */
export function chunksInSets(sets: ReadonlyMap<PackId, ChunkSet | undefined>): ChunkTest {
  return (pack, chunk) => {
    const set = sets.get(pack);
    return set !== undefined && hasChunk(set, chunk);
  };
}

/** Selects the chunks that overlap the ranges, or by default all chunks of the image. */
export function chunksInImage(manifest: Manifest, ranges?: readonly ImageRange[]): ChunkTest {
  return chunksInSets(setsOf(manifest, ranges));
}

function setsOf(manifest: Manifest, ranges: readonly ImageRange[] | undefined): ReadonlyMap<PackId, ChunkSet> {
  const sets = new Map<PackId, ChunkSet>();
  for (const { pack, first, count } of runsIn(manifest, ranges)) {
    const set = sets.get(pack) ?? createChunkSet(limits.maxChunksPerPack);
    addRun(set, first, count);
    sets.set(pack, set);
  }
  return sets;
}

/**
 * Returns the parts of `ranges` (by default the entire image) whose chunks pass the test. The result is aligned to
 * chunk boundaries and excludes runs of zeros.
 */
export function selectRanges(manifest: Manifest, test: ChunkTest, ranges?: readonly ImageRange[]): ImageRange[] {
  const selected: { from: number; to: number }[] = [];
  for (const { pack, first, count, offset } of runsIn(manifest, ranges))
    for (let i = 0; i < count; i += 1) {
      if (!test(pack, first + i)) continue;
      const from = offset + i * CHUNK_BYTES;
      append(selected, from, Math.min(from + CHUNK_BYTES, manifest.imageBytes));
    }
  return selected;
}

/** Like `selectRanges`, but selects the chunks that are currently missing from the cache. */
export function findAbsentRanges(
  cache: Pick<PackCache, 'present'>,
  manifest: Manifest,
  ranges?: readonly ImageRange[],
): ImageRange[] {
  return selectOutside(manifest, new Map(manifest.packs.map((pack) => [pack, cache.present(pack)])), ranges);
}

/** Like `selectRanges`, but selects the chunks that none of the `others` ranges uses. */
export function withoutChunksOf(
  manifest: Manifest,
  ranges: readonly ImageRange[],
  others: readonly ImageRange[],
): ImageRange[] {
  return ranges.length === 0 ? [] : selectOutside(manifest, setsOf(manifest, others), ranges);
}

/**
 * Selects the chunks that are not in `sets`. Operates on runs, because testing each chunk would take seconds for a 1
 * TiB disk.
 */
function selectOutside(
  manifest: Manifest,
  sets: ReadonlyMap<PackId, ChunkSet | undefined>,
  ranges: readonly ImageRange[] | undefined,
): ImageRange[] {
  const selected: { from: number; to: number }[] = [];
  for (const { pack, first, count, offset } of runsIn(manifest, ranges)) {
    const set = sets.get(pack);
    const end = first + count;
    for (let chunk = set ? endOfRun(set, first, end) : first; chunk < end;) {
      const from = offset + (chunk - first) * CHUNK_BYTES;
      chunk = set ? endOfGap(set, chunk, end) : end;
      append(selected, from, Math.min(offset + (chunk - first) * CHUNK_BYTES, manifest.imageBytes));
      if (set) chunk = endOfRun(set, chunk, end);
    }
  }
  return selected;
}

function append(ranges: { from: number; to: number }[], from: number, to: number): void {
  const last = ranges.at(-1);
  if (last?.to === from) last.to = to;
  else ranges.push({ from, to });
}

export function bytesInRanges(ranges: readonly ImageRange[]): number {
  return ranges.reduce((sum, { from, to }) => sum + to - from, 0);
}

/** Yields the runs of consecutive chunks that overlap the ranges. `offset` is the run's position in the image. */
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
