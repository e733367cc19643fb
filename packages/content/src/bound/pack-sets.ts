import { addRun, countChunks, createChunkSet, hasChunk, intersect } from '../chunk-set.ts';
import type { ChunkSet } from '../chunk-set.ts';
import { limits } from '../limits.ts';
import type { WorkloadPack, WorkloadRun } from './workload.ts';

/** Maps a pack index to a set of that pack's chunks. */
export type PackSets = Map<number, ChunkSet>;

export function addPackRun(sets: PackSets, run: WorkloadRun, packs: readonly WorkloadPack[]): void {
  let set = sets.get(run.pack);
  if (!set) sets.set(run.pack, (set = createChunkSet(packs[run.pack]?.chunks ?? 0)));
  addRun(set, run.firstChunk, run.chunkCount);
}

export function packSetsOf(runs: Iterable<WorkloadRun>, packs: readonly WorkloadPack[]): PackSets {
  const sets: PackSets = new Map();
  for (const run of runs) addPackRun(sets, run, packs);
  return sets;
}

/** Returns the per-pack intersection of `sets` and `other`. */
export function commonPackSets(sets: PackSets, other: PackSets): PackSets {
  const both: PackSets = new Map();
  for (const [pack, set] of sets) {
    const theirs = other.get(pack);
    if (theirs) both.set(pack, intersect(set, theirs));
  }
  return both;
}

/** Yields the chunks as runs of consecutive chunks. */
export function* runsOf(sets: PackSets): Generator<WorkloadRun> {
  for (const [pack, set] of sets) {
    for (let first = 0; first < set.chunkCount; first += 1) {
      if (!hasChunk(set, first)) continue;
      let end = first + 1;
      while (end < set.chunkCount && hasChunk(set, end)) end += 1;
      yield { pack, firstChunk: first, chunkCount: end - first };
      first = end;
    }
  }
}

/** Returns the uncompressed size of the chunks, or their compressed size if `packs` is given. */
export function bytesOf(sets: PackSets, packs: readonly WorkloadPack[] = []): number {
  let chunks = 0;
  for (const [pack, set] of sets) chunks += countChunks(set) * (packs[pack]?.compressedShare ?? 1);
  return chunks * limits.fixedChunkBytes;
}
