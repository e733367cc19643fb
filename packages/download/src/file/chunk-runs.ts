/** Maps the missing chunks of a fetch to their offsets in the image file. */
import { addChunk, chunkLength, createChunkSet, hasChunk } from '@quarry/content';
import type { ChunkSet, Manifest, PackDescriptor, PackId, PackCache } from '@quarry/content';
import { imageSteps, type ImageRange } from '@quarry/image';

/** Chunks that belong to the same piece and are contiguous in the file. */
export interface ChunkRun extends ImageRange {
  readonly descriptor: PackDescriptor;
  readonly firstChunk: number;
  readonly count: number;
}

/**
 * Maximum gap between two needed runs that share one request. A separate request costs Glance 18 ms, during which a 1
 * Gbit/s link could transfer 2 MiB. The gap is limited to an eighth of that, because Glance's link is the first
 * bottleneck in an unshelve storm.
 */
const MAX_GAP_BYTES = 256 * 1024;

/**
 * Returns the chunks of the ranges in file order. A repeated chunk is listed only at its first occurrence.
 * @throws the errors of `imageSteps`
 */
export async function chunkRuns(
  manifest: Manifest,
  descriptorOf: (pack: PackId) => PackDescriptor,
  ranges: readonly ImageRange[],
): Promise<readonly ChunkRun[]> {
  const runs: ChunkRun[] = [];
  const seenByPack = new Map<PackId, ChunkSet>();
  for (const range of ranges.filter(({ from, to }) => from < to).sort(byOffset))
    for await (const { offset, parts } of imageSteps(manifest, descriptorOf, range))
      for (const { descriptor, firstChunk, count, at, length } of parts) {
        const seen = seenByPack.get(descriptor.id) ?? createChunkSet(descriptor.chunkCount);
        seenByPack.set(descriptor.id, seen);
        const part = { descriptor, firstChunk, count, from: offset + at, to: offset + at + length };
        runs.push(...filterRun(part, (chunk) => !hasChunk(seen, chunk)));
        for (let chunk = firstChunk; chunk < firstChunk + count; chunk += 1) addChunk(seen, chunk);
      }
  return runs;
}

/** Returns the sub-runs whose chunks satisfy `isKept`. `offset` is the chunk's offset in the file. */
export function filterRun(run: ChunkRun, isKept: (chunk: number, offset: number) => boolean): ChunkRun[] {
  const { descriptor, firstChunk, count } = run;
  const kept: ChunkRun[] = [];
  let to = run.from;
  for (let chunk = firstChunk; chunk < firstChunk + count; chunk += 1) {
    const from = to;
    to += chunkLength(descriptor, chunk);
    if (!isKept(chunk, from)) continue;
    const last = kept.at(-1);
    if (last?.to === from && chunk % descriptor.chunksPerPiece !== 0)
      kept[kept.length - 1] = { ...last, to, count: last.count + 1 };
    else kept.push({ descriptor, firstChunk: chunk, count: 1, from, to });
  }
  return kept;
}

/**
 * Returns the first run of uncached chunks, across all lists, that starts at or after `from`. Each list must be in file
 * order.
 */
export function firstMissing(
  cache: Pick<PackCache, 'readable'>,
  lists: readonly (readonly ChunkRun[])[],
  from: number,
): ChunkRun | undefined {
  const findIn = (runs: readonly ChunkRun[]): ChunkRun[] => {
    for (let index = countBefore(runs, from); index < runs.length; index += 1) {
      const run = runs[index] as ChunkRun;
      const cached = cache.readable(run.descriptor.id);
      const missing = filterRun(run, (chunk, offset) => offset >= from && !(cached && hasChunk(cached, chunk)));
      if (missing.length > 0) return missing;
    }
    return [];
  };
  return lists.flatMap(findIn).sort(byOffset)[0];
}

/** Returns the end offset of the missing chunks that follow byte `from` with gaps of at most `MAX_GAP_BYTES`. */
export function endOfNearbyChunks(...[cache, lists, from]: Parameters<typeof firstMissing>): number {
  for (let end = from; ;) {
    const next = firstMissing(cache, lists, end);
    if (!next || next.from - end > MAX_GAP_BYTES) return end;
    end = next.to;
  }
}

/** The number of runs that end at or before the offset. */
function countBefore(runs: readonly ChunkRun[], offset: number): number {
  let low = 0;
  let high = runs.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if ((runs[middle] as ChunkRun).to <= offset) low = middle + 1;
    else high = middle;
  }
  return low;
}

function byOffset(a: ImageRange, b: ImageRange): number {
  return a.from - b.from;
}
