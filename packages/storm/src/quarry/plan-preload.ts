/**
 * Plans how to preload the hosts with their initial data, using only operations that a real cluster supports:
 *
 * - An image that all hosts must hold in full is prefetched.
 * - A shelved snapshot is uploaded through the gateway of the host that shelved it, and a seeder replicates it.
 * - Any other chunks that a host must hold are read through its gateway with range requests.
 */
import { limits, type ByteRange } from '@quarry/content';
import type { Storm, StormRun } from '@quarry/scenario';

export interface PreloadPlan {
  /** Images to prefetch to all hosts. */
  readonly prefetches: readonly number[];
  readonly shelves: readonly PlannedShelve[];
  readonly reads: readonly PlannedRead[];
}

export interface PlannedShelve {
  readonly image: number;
  readonly host: number;
}

export interface PlannedRead {
  readonly host: number;
  readonly image: number;
  /** In ascending order. */
  readonly ranges: readonly ByteRange[];
}

export function planPreload(storm: Storm): PreloadPlan {
  const { images, hosts } = storm;
  const chunks = images.map(({ runs }) => keysOf(runs));
  const own = ownChunks(chunks);
  const stored = hosts.map((): Set<string> => new Set());
  for (const { host, run } of storm.holdings) for (const key of keysOf([run])) stored[host]?.add(key);
  const rest = stored.map((keys) => new Set(keys));
  const prefetches: number[] = [];
  const shelves: PlannedShelve[] = [];
  for (const [image, keys] of chunks.entries()) {
    const mine = own[image] ?? new Set();
    const [host, ...others] = images[image]?.replicaHosts ?? [];
    if (host !== undefined) {
      shelves.push({ image, host });
      // Each replica brings the chunks of its base image with it.
      for (const holder of [host, ...others]) for (const key of keys) rest[holder]?.delete(key);
    } else if (mine.size > 0 && stored.every((ofHost) => includesAll(ofHost, keys))) {
      prefetches.push(image);
      for (const ofHost of rest) for (const key of mine) ofHost.delete(key);
    }
  }
  const reads = hosts.flatMap((_, host) => readsOf(storm, host, rest[host] ?? new Set()));
  return { prefetches, shelves, reads };
}

/** Returns the chunks as `pack/number` keys. */
function keysOf(runs: readonly StormRun[]): Set<string> {
  const keys = new Set<string>();
  for (const { pack, firstChunk, chunkCount } of runs)
    for (let chunk = firstChunk; chunk < firstChunk + chunkCount; chunk += 1) keys.add(`${pack}/${chunk}`);
  return keys;
}

/** Returns, for each image, the chunks that do not appear in any earlier image. */
function ownChunks(chunks: readonly ReadonlySet<string>[]): readonly ReadonlySet<string>[] {
  const seen = new Set<string>();
  return chunks.map((keys) => {
    const mine = new Set([...keys].filter((key) => !seen.has(key)));
    for (const key of mine) seen.add(key);
    return mine;
  });
}

/** Returns byte ranges that cover each chunk in `left` exactly once. */
function readsOf({ images }: Storm, host: number, left: Set<string>): PlannedRead[] {
  const reads: PlannedRead[] = [];
  for (const [image, { runs }] of images.entries()) {
    if (left.size === 0) break;
    const ranges: ByteRange[] = [];
    let offset = 0;
    for (const { pack, firstChunk, chunkCount } of runs) {
      for (let chunk = firstChunk; chunk < firstChunk + chunkCount; chunk += 1, offset += limits.fixedChunkBytes)
        if (left.delete(`${pack}/${chunk}`)) extend(ranges, offset);
    }
    if (ranges.length > 0) reads.push({ host, image, ranges });
  }
  return reads;
}

function extend(ranges: ByteRange[], offset: number): void {
  const last = ranges.at(-1);
  const length = limits.fixedChunkBytes;
  if (last && last.offset + last.length === offset)
    ranges[ranges.length - 1] = { offset: last.offset, length: last.length + length };
  else ranges.push({ offset, length });
}

function includesAll(set: ReadonlySet<string>, keys: ReadonlySet<string>): boolean {
  if (set.size < keys.size) return false;
  for (const key of keys) if (!set.has(key)) return false;
  return true;
}
