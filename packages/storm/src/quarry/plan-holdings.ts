/**
 * Plans how hosts get the data that they have at the start, with operations of a real cluster:
 *
 * - All hosts have the whole image: an operator copies it to them.
 * - The image was shelved: its host uploads it through the gateway.
 * - Hosts have other parts of an image: they read these ranges through their gateways.
 */
import { limits, type ByteRange } from '@quarry/content';
import type { Storm, StormRun } from '@quarry/scenario';

export interface HoldingsPlan {
  /** Images for all hosts. */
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

export function planHoldings(storm: Storm): HoldingsPlan {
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
    const host = images[image]?.shelvedOn;
    if (host !== undefined) shelves.push({ image, host });
    else if (mine.size > 0 && stored.every((ofHost) => includesAll(ofHost, keys))) prefetches.push(image);
    else continue;
    for (const ofHost of rest) for (const key of mine) ofHost.delete(key);
  }
  const reads = hosts.flatMap((_, host) => readsOf(storm, host, rest[host] ?? new Set()));
  return { prefetches, shelves, reads };
}

/** Chunks as `pack/number`. */
function keysOf(runs: readonly StormRun[]): Set<string> {
  const keys = new Set<string>();
  for (const { pack, firstChunk, chunkCount } of runs)
    for (let chunk = firstChunk; chunk < firstChunk + chunkCount; chunk += 1) keys.add(`${pack}/${chunk}`);
  return keys;
}

/** Chunks of each image that no earlier image has. */
function ownChunks(chunks: readonly ReadonlySet<string>[]): readonly ReadonlySet<string>[] {
  const seen = new Set<string>();
  return chunks.map((keys) => {
    const mine = new Set([...keys].filter((key) => !seen.has(key)));
    for (const key of mine) seen.add(key);
    return mine;
  });
}

/** Ranges that contain each chunk of `left` once. */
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
