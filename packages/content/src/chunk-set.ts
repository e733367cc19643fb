import { limits } from './limits.ts';

/**
 * A bitmap of the chunks of one pack, used to describe which chunks a node has or needs. It takes ceil(chunkCount / 8)
 * bytes, with chunk 0 in the lowest bit of the first byte. A piece is present if all of its chunks are present.
 */
export interface ChunkSet {
  readonly chunkCount: number;
  readonly bits: Uint8Array;
}

export function createChunkSet(chunkCount: number): ChunkSet {
  if (!Number.isInteger(chunkCount) || chunkCount < 1 || chunkCount > limits.maxChunksPerPack) {
    throw new TypeError(`a pack must have 1 to ${limits.maxChunksPerPack} chunks, not ${chunkCount}`);
  }
  return { chunkCount, bits: new Uint8Array((chunkCount + 7) >> 3) };
}

export function fullChunkSet(chunkCount: number): ChunkSet {
  const set = createChunkSet(chunkCount);
  addRun(set, 0, chunkCount);
  return set;
}

export function copyChunkSet(set: ChunkSet): ChunkSet {
  return { chunkCount: set.chunkCount, bits: new Uint8Array(set.bits) };
}

export function hasChunk(set: ChunkSet, chunk: number): boolean {
  return (((set.bits[chunk >> 3] ?? 0) >> (chunk & 7)) & 1) === 1;
}

/** Returns the first chunk in [first, end) that is not in the set, or `end` if there is none. */
export function endOfRun(set: ChunkSet, first: number, end: number): number {
  return skipEqual(set, first, end, 0xff);
}

/** Returns the first chunk in [first, end) that is in the set, or `end` if there is none. */
export function endOfGap(set: ChunkSet, first: number, end: number): number {
  return skipEqual(set, first, end, 0);
}

/**
 * Returns the first chunk whose bit differs from `byte` (0x00 or 0xff), or `end`. Skips a byte at a time where
 * possible.
 */
function skipEqual({ bits }: ChunkSet, first: number, end: number, byte: number): number {
  for (let chunk = first; chunk < end;) {
    const differing = (bits[chunk >> 3] ?? 0) ^ byte;
    if ((differing >> (chunk & 7)) & 1) return chunk;
    chunk = differing === 0 ? (chunk | 7) + 1 : chunk + 1;
  }
  return end;
}

export function addChunk(set: ChunkSet, chunk: number): void {
  set.bits[chunk >> 3] = (set.bits[chunk >> 3] ?? 0) | (1 << (chunk & 7));
}

export function removeChunk(set: ChunkSet, chunk: number): void {
  set.bits[chunk >> 3] = (set.bits[chunk >> 3] ?? 0) & ~(1 << (chunk & 7));
}

/**
 * Adds consecutive chunks a byte at a time, because a manifest can contain millions of runs that each span an entire
 * pack.
 */
export function addRun(set: ChunkSet, first: number, count: number): void {
  const end = first + count;
  let chunk = first;
  for (; chunk < end && (chunk & 7) !== 0; chunk += 1) addChunk(set, chunk);
  if (chunk < end) set.bits.fill(0xff, chunk >> 3, end >> 3);
  for (chunk = Math.max(chunk, end & ~7); chunk < end; chunk += 1) addChunk(set, chunk);
}

export function addAll(set: ChunkSet, other: ChunkSet): void {
  for (let i = 0; i < set.bits.length; i += 1) set.bits[i] = (set.bits[i] ?? 0) | (other.bits[i] ?? 0);
}

/** Returns the chunks that are in `set` but not in `other`. */
export function minus(set: ChunkSet, other: ChunkSet): ChunkSet {
  const bits = new Uint8Array(set.bits);
  for (let i = 0; i < bits.length; i += 1) bits[i] = (bits[i] ?? 0) & ~(other.bits[i] ?? 0);
  return { chunkCount: set.chunkCount, bits };
}

export function intersect(set: ChunkSet, other: ChunkSet): ChunkSet {
  return minus(set, minus(set, other));
}

/** Merges `other` into `sets`, pack by pack. */
export function addPackSets<Pack>(sets: Map<Pack, ChunkSet>, other: ReadonlyMap<Pack, ChunkSet>): void {
  for (const [pack, chunks] of other) {
    const set = sets.get(pack);
    if (set) addAll(set, chunks);
    else sets.set(pack, copyChunkSet(chunks));
  }
}

/** Returns the chunks that are in `sets` but not in `other`, omitting packs with no chunks left. */
export function minusPackSets<Pack>(
  sets: ReadonlyMap<Pack, ChunkSet>,
  other: ReadonlyMap<Pack, ChunkSet>,
): Map<Pack, ChunkSet> {
  const rest = new Map<Pack, ChunkSet>();
  for (const [pack, set] of sets) {
    const theirs = other.get(pack);
    const left = theirs ? minus(set, theirs) : copyChunkSet(set);
    if (!isEmpty(left)) rest.set(pack, left);
  }
  return rest;
}

export function countChunks(set: ChunkSet): number {
  let count = 0;
  for (const byte of set.bits) count += popCount(byte);
  return count;
}

export function isEmpty(set: ChunkSet): boolean {
  return set.bits.every((byte) => byte === 0);
}

/** Yields the chunks of `set` in ascending order. */
export function* chunksOf(set: ChunkSet): Generator<number> {
  for (let i = 0; i < set.bits.length; i += 1) {
    const byte = set.bits[i] ?? 0;
    if (byte === 0) continue;
    for (let bit = 0; bit < 8; bit += 1) if ((byte >> bit) & 1) yield i * 8 + bit;
  }
}

/**
 * Returns the set's bits for one piece as a mask of at most 16 bits, with the piece's first chunk in the lowest bit.
 * `chunksPerPiece` is 4, 8 or 16, so a piece never spans more than two bytes of the bitmap.
 */
export function pieceMask(set: ChunkSet, piece: number, chunksPerPiece: number): number {
  const first = piece * chunksPerPiece;
  const two = (set.bits[first >> 3] ?? 0) | ((set.bits[(first >> 3) + 1] ?? 0) << 8);
  return (two >> (first & 7)) & ((1 << chunksPerPiece) - 1);
}

export function addPieceMask(set: ChunkSet, piece: number, chunksPerPiece: number, mask: number): void {
  for (let i = 0; i < chunksPerPiece; i += 1) if ((mask >> i) & 1) addChunk(set, piece * chunksPerPiece + i);
}

/** Number of set bits. */
export function popCount(bits: number): number {
  let count = 0;
  for (let rest = bits; rest !== 0; rest &= rest - 1) count += 1;
  return count;
}
