import { limits, segmentChunks, segmentCount } from '@quarry/content';
import type { PackId } from '@quarry/content';
import type { Storm, StormRun } from '@quarry/scenario';
import type { SegmentId } from '@quarry/tracker/decisions';

/** All chunks in a simulation have this size. */
export const CHUNK_BYTES: number = limits.fixedChunkBytes;

export interface SimPack {
  readonly id: PackId;
  readonly index: number;
  readonly segments: readonly Segment[];
  /** Size of the pack descriptor, which contains a digest and a length for each chunk. */
  readonly descriptorBytes: number;
}

/** There is exactly one such object per segment in a simulation, so it can be used as a map key. */
export interface Segment extends SegmentId {
  readonly of: SimPack;
  /** The index of the segment's first chunk within the pack. */
  readonly first: number;
  readonly count: number;
}

/** A set of chunks, grouped by segment in image order. Each array has a 1 for every chunk that is in the set. */
export type SegmentChunks = ReadonlyMap<Segment, Uint8Array>;

export interface SimPacks {
  readonly all: readonly SimPack[];
  /** Returns undefined if the scenario has no such segment. */
  find(id: SegmentId): Segment | undefined;
  chunksOfRuns(runs: readonly StormRun[]): SegmentChunks;
  chunksOfImage(image: number): SegmentChunks;
}

export function createSimPacks(storm: Storm): SimPacks {
  const all = storm.packs.map(({ chunks }, index): SimPack => {
    const id = index.toString(16).padStart(64, '0') as PackId;
    const segments: Segment[] = [];
    const of = { id, index, segments, descriptorBytes: 35 * chunks + 128 };
    for (let segment = 0; segment < segmentCount(chunks); segment += 1)
      segments.push({ pack: id, segment, of, ...segmentChunks(chunks, segment) });
    return of;
  });
  const byId = new Map(all.map((pack) => [pack.id, pack]));
  const images = new Map<number, SegmentChunks>();

  const chunksOfRuns = (runs: readonly StormRun[]): SegmentChunks => {
    const sets = new Map<Segment, Uint8Array>();
    for (const { pack, firstChunk, chunkCount } of runs) {
      for (const segment of all[pack]?.segments ?? []) {
        const from = Math.max(0, firstChunk - segment.first);
        const until = Math.min(segment.count, firstChunk + chunkCount - segment.first);
        if (from < until) sets.set(segment, (sets.get(segment) ?? new Uint8Array(segment.count)).fill(1, from, until));
      }
    }
    return sets;
  };
  return {
    all,
    find: ({ pack, segment }) => byId.get(pack)?.segments[segment],
    chunksOfRuns,
    chunksOfImage(image) {
      const chunks = images.get(image) ?? chunksOfRuns(storm.images[image]?.runs ?? []);
      images.set(image, chunks);
      return chunks;
    },
  };
}

export function packsOf(segments: Iterable<Segment>): SimPack[] {
  return [...new Set(Array.from(segments, (segment) => segment.of))];
}
