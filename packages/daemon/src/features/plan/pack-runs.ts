import { addRun, chunkLength, chunksOf, createChunkSet, hasChunk, isEmpty, limits } from '@quarry/content';
import type { ChunkSet, PackDescriptor } from '@quarry/content';
import type { PackRuns, PlanPack } from './api.ts';

/** Chunks by index of their pack. A missing pack has no chunks. */
export type PackChunks = ReadonlyMap<number, ChunkSet>;

function runsOfChunks(pack: number, set: ChunkSet): PackRuns {
  const runs: number[] = [];
  for (let first = 0; first < set.chunkCount; first += 1) {
    if (!hasChunk(set, first)) continue;
    let end = first + 1;
    while (end < set.chunkCount && hasChunk(set, end)) end += 1;
    runs.push(first, end - first);
    first = end;
  }
  return { pack, runs };
}

export function listOfChunks(sets: PackChunks): PackRuns[] {
  return [...sets].filter(([, set]) => !isEmpty(set)).map(([pack, set]) => runsOfChunks(pack, set));
}

export function chunksOfRuns(list: readonly PackRuns[], packs: readonly PlanPack[]): Map<number, ChunkSet> {
  const sets = new Map<number, ChunkSet>();
  for (const { pack, runs } of list) {
    const chunkCount = packs[pack]?.chunkCount;
    if (chunkCount === undefined) continue;
    const set = sets.get(pack) ?? createChunkSet(chunkCount);
    sets.set(pack, set);
    for (let i = 0; i + 1 < runs.length; i += 2) {
      const first = runs[i] ?? 0;
      addRun(set, first, Math.min(runs[i + 1] ?? 0, chunkCount - first));
    }
  }
  return sets;
}

export function planPackOf(descriptor: PackDescriptor): PlanPack {
  const { chunkCount } = descriptor;
  const lengths = Array.from({ length: chunkCount }, (_, chunk) => chunkLength(descriptor, chunk));
  const isFixed = lengths.every((bytes, chunk) => bytes === limits.fixedChunkBytes || chunk === chunkCount - 1);
  return { chunkCount, lengths: isFixed ? null : lengths, lastBytes: lengths[chunkCount - 1] ?? 0 };
}

/** Uncompressed size of the chunks. */
export function bytesOfChunks(sets: PackChunks, packs: readonly PlanPack[]): number {
  let bytes = 0;
  for (const [pack, set] of sets) bytes += packs[pack] ? bytesIn(packs[pack], set) : 0;
  return bytes;
}

function bytesIn({ chunkCount, lengths, lastBytes }: PlanPack, set: ChunkSet): number {
  const fixedLength = (chunk: number): number => (chunk === chunkCount - 1 ? lastBytes : limits.fixedChunkBytes);
  let bytes = 0;
  for (const chunk of chunksOf(set)) bytes += lengths ? (lengths[chunk] ?? 0) : fixedLength(chunk);
  return bytes;
}
