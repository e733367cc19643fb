/** Space accounting for pins: decides whether a new pin fits on a host. */
import { addPackSets, addRun, chunksOf, chunksPerSegment, countChunks, createChunkSet } from '@quarry/content';
import { minusPackSets, segmentChunks } from '@quarry/content';
import type { ChunkSet, PackId, UsedChunks } from '@quarry/content';
import { formatBytes } from '@quarry/runtime';
import type { PinProgress } from '../pin.ts';

/**
 * The chunks that a pin requires. Holds only the mean chunk size of each pack, because exact sizes would require the
 * pack descriptors, which take megabytes for a large image.
 */
export type PinNeeds = UsedChunks;

export interface Reservation {
  readonly needs: PinNeeds;
  /** Whether the pin is a replica of a shelved snapshot. Replicas can use only the space that other pins leave free. */
  readonly isReplica: boolean;
  /** Set only for the pins of lazy files. Pins with the same value share one quota. */
  readonly quotaKey?: string | undefined;
}

export interface Space {
  /** Maximum total size of all pins. */
  readonly maxPinnedBytes: number;
  /** Maximum total size of all pins plus the base images of shelved snapshots. */
  readonly maxWithBasesBytes: number;
}

export type PresentChunks = (pack: PackId) => ChunkSet | undefined;

/** The fraction of a seeder's pin capacity that lazy files can use, per quota key and in total. */
const LAZY_FRACTIONS = { quotaKey: 1 / 4, all: 1 / 2 };

/**
 * Returns the reason why the new reservation is refused, or undefined if it fits. Chunks that are shared between pins
 * are counted once.
 */
export function findQuotaViolation(
  added: Reservation,
  others: readonly Reservation[],
  { maxPinnedBytes }: Space,
): string | undefined {
  const check = (what: string, maxBytes: number, counts: (other: Reservation) => boolean): string | undefined => {
    const counted = others.filter(counts);
    const bytes = totalBytesOf(unionOf([added, ...counted]));
    if (bytes <= maxBytes || bytes <= totalBytesOf(unionOf(counted))) return undefined;
    return `${what} are limited to ${formatBytes(maxBytes)} on this host. Raise pins.maxBytes and cache.maxBytes, or free disk space`;
  };
  if (added.quotaKey === undefined) return check('pins', maxPinnedBytes, ({ isReplica }) => !isReplica);
  return (
    check(
      'the lazy files of one host',
      LAZY_FRACTIONS.quotaKey * maxPinnedBytes,
      ({ quotaKey }) => quotaKey === added.quotaKey,
    ) ?? check('lazy files', LAZY_FRACTIONS.all * maxPinnedBytes, ({ quotaKey }) => quotaKey !== undefined)
  );
}

/** See the fields of the same name in `PinAnswer`. */
export interface ReplicaCapacity {
  readonly capacityBytes: number;
  readonly capacityWithBasesBytes: number;
}

/**
 * Returns the capacity left for replicas after all other pins. `localBytes` is the size of the operator's pins, which
 * have no reservation.
 */
export function capacityForReplicas(all: readonly Reservation[], localBytes: number, space: Space): ReplicaCapacity {
  const otherBytes = totalBytesOf(unionOf(all)) - totalBytesOf(unionOf(all.filter(({ isReplica }) => isReplica)));
  const leftOf = (maxBytes: number): number =>
    Math.floor(Math.min(Number.MAX_SAFE_INTEGER, Math.max(0, maxBytes - otherBytes - localBytes)));
  return { capacityBytes: leftOf(space.maxPinnedBytes), capacityWithBasesBytes: leftOf(space.maxWithBasesBytes) };
}

/**
 * Returns the full size of each pack, because a pin retains entire packs even if it needs only a few of their chunks.
 */
export function packSizesOf({ chunks, meanChunkBytes }: PinNeeds): ReadonlyMap<PackId, number> {
  return new Map(
    Array.from(chunks, ([pack, { chunkCount }]) => [pack, Math.round(chunkCount * (meanChunkBytes.get(pack) ?? 0))]),
  );
}

export function sumOf(sizes: Iterable<number>): number {
  let bytes = 0;
  for (const size of sizes) bytes += size;
  return bytes;
}

export function progressOf(needs: PinNeeds, present: PresentChunks): PinProgress {
  const wantedBytes = totalBytesOf(needs);
  const missingBytes = totalBytesOf({ ...needs, chunks: missingChunksOf(needs.chunks, present) });
  return { wantedBytes, presentBytes: wantedBytes - missingBytes };
}

export function missingChunksOf(chunks: PinNeeds['chunks'], present: PresentChunks): Map<PackId, ChunkSet> {
  const here = Array.from(
    chunks,
    ([pack, { chunkCount }]) => [pack, present(pack) ?? createChunkSet(chunkCount)] as const,
  );
  return minusPackSets(chunks, new Map(here));
}

export function unionOf(reservations: readonly Pick<Reservation, 'needs'>[]): PinNeeds {
  const chunks = new Map<PackId, ChunkSet>();
  const meanChunkBytes = new Map<PackId, number>();
  for (const { needs } of reservations) {
    addPackSets(chunks, needs.chunks);
    for (const [pack, bytes] of needs.meanChunkBytes) meanChunkBytes.set(pack, bytes);
  }
  return { chunks, meanChunkBytes };
}

export function totalBytesOf({ chunks, meanChunkBytes }: PinNeeds): number {
  let bytes = 0;
  for (const [pack, set] of chunks) bytes += countChunks(set) * (meanChunkBytes.get(pack) ?? 0);
  return Math.round(bytes);
}

/** Expands a set of chunks to the complete segments that contain them. */
export function wholeSegmentsOf(chunks: PinNeeds['chunks']): PinNeeds['chunks'] {
  const whole = new Map<PackId, ChunkSet>();
  for (const [pack, set] of chunks)
    for (const segment of segmentsOf(set)) addPackSets(whole, new Map([[pack, segment]]));
  return whole;
}

/** Returns one chunk set for each segment that `set` touches, containing all chunks of that segment. */
export function segmentsOf(set: ChunkSet): ChunkSet[] {
  const perSegment = chunksPerSegment(set.chunkCount);
  return Array.from(new Set(chunksOf(set).map((chunk) => Math.floor(chunk / perSegment))), (segment) => {
    const { first, count } = segmentChunks(set.chunkCount, segment);
    const chunks = createChunkSet(set.chunkCount);
    addRun(chunks, first, count);
    return chunks;
  });
}
