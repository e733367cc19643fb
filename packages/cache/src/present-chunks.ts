import {
  addPieceMask,
  chunkLength,
  chunkOffset,
  chunksOf,
  copyChunkSet,
  createChunkSet,
  endOfRun,
  hasChunk,
  isEmpty,
  maskedBytes,
  pieceChunks,
  pieceMask,
  removeChunk,
} from '@quarry/content';
import type { ChunkSet, PackDescriptor } from '@quarry/content';
import type { PackEntry } from './pack-entry.ts';
import { isFilling, isInSource } from './pack-source.ts';
import type { ChunkRun, PackSource } from './pack-source.ts';
import { isShared, sharedSet } from './shared-sets.ts';

/**
 * Tracks which chunks of a pack are present, and which of them are durable (listed in the pack entry on disk). The
 * functions in this file only update this state, and the caller performs the I/O. A chunk moves through these states:
 *   written → present → (file synced) → marked → (entry written) → durable
 * `durable` is always a subset of `present`. The entry lists only chunks in `durable`, except while `isEntryAhead` is
 * true. To save memory, equal sets share one object, even across packs, so a set must be copied before it is modified
 * and must not be stored elsewhere.
 */
export interface PresentChunks {
  present: ChunkSet;
  durable: ChunkSet;
  readonly presentBytes: number;
  durableBytes: number;
  /** End offset of the last chunk in the pack file. */
  dataEnd: number;
  /**
   * The image file that stores some of the chunks, if any. While the cache is still filling the file, some of those
   * chunks may be absent. Once the file is finished, they are all present, and can only be dropped together.
   */
  readonly source: PackSource | undefined;
  /**
   * Incremented whenever chunks are dropped. A read that overlaps a drop may return a hole or partially written data.
   */
  lossCount: number;
  /**
   * True while the pack entry still lists dropped chunks. Their file ranges must not be overwritten until the entry
   * has been rewritten. Otherwise, partially written data would be treated as present after a crash.
   */
  isEntryAhead: boolean;
  /** Called after each `setContent`. */
  onContent: ((before: PackContent) => void) | undefined;
}

export type PackContent = Pick<PresentChunks, 'presentBytes' | 'source'>;

/** A snapshot of the chunk state to write to the pack entry after the file's next sync. */
export type PresenceMark = Pick<PackEntry, 'bits' | 'presentBytes' | 'dataEnd' | 'source'>;

export function createPresentChunks(chunkCount: number): PresentChunks {
  const present = createChunkSet(chunkCount);
  return presenceOf(present, { presentBytes: 0, dataEnd: 0 });
}

export function recordedPresentChunks({ chunkCount, bits, ...mark }: PackEntry): PresentChunks {
  return presenceOf({ chunkCount, bits }, mark);
}

function presenceOf(durable: ChunkSet, mark: Omit<PresenceMark, 'bits'>): PresentChunks {
  const { presentBytes, dataEnd, source } = mark;
  const shared = sharedSet(durable);
  return {
    present: shared,
    durable: shared,
    presentBytes,
    durableBytes: presentBytes,
    dataEnd,
    source,
    lossCount: 0,
    isEntryAhead: false,
    onContent: undefined,
  };
}

/** Change `PackContent` fields only through this function, because the cache-wide totals depend on them. */
export function setContent(presence: PresentChunks, content: Partial<PackContent>): void {
  const { presentBytes, source } = presence;
  Object.assign(presence, content);
  presence.onContent?.({ presentBytes, source });
}

/** Returns the set of present chunks for modification, copying it first if it is shared. */
function ownPresent(presence: PresentChunks): ChunkSet {
  const { present, durable } = presence;
  if (present === durable || isShared(present)) presence.present = copyChunkSet(present);
  return presence.present;
}

/** Returns the set of durable chunks for modification, copying it first if it is shared. */
function ownDurable(presence: PresentChunks): ChunkSet {
  const { present, durable } = presence;
  if (durable === present || isShared(durable)) presence.durable = copyChunkSet(durable);
  return presence.durable;
}

/** Returns the bits of `mask` whose chunks are absent. */
export function absentMask(presence: PresentChunks, descriptor: PackDescriptor, piece: number, mask: number): number {
  return mask & ~pieceMask(presence.present, piece, descriptor.chunksPerPiece);
}

/** Marks the chunks in `mask` as present. Returns a bitmask of those that were not present before. */
export function addPresent(presence: PresentChunks, descriptor: PackDescriptor, piece: number, mask: number): number {
  const added = absentMask(presence, descriptor, piece, mask);
  if (added === 0) return 0;
  const bytes = maskedBytes(descriptor, piece, added);
  addPieceMask(ownPresent(presence), piece, descriptor.chunksPerPiece, added);
  setContent(presence, { presentBytes: presence.presentBytes + bytes });
  const { first, count } = pieceChunks(descriptor, piece);
  for (let i = 0; i < count; i += 1) {
    const isInOwnFile = ((added >> i) & 1) === 1 && !isInSource(presence.source, first + i);
    if (isInOwnFile) presence.dataEnd = Math.max(presence.dataEnd, chunkOffset(descriptor, first + i + 1));
  }
  return added;
}

/** Detaches the source file. Call this once the chunks that it stored are durable in the pack file. */
export function forgetSource(presence: PresentChunks, descriptor: PackDescriptor): void {
  for (const chunk of chunksOf(presence.present))
    if (isInSource(presence.source, chunk))
      presence.dataEnd = Math.max(presence.dataEnd, chunkOffset(descriptor, chunk + 1));
  setContent(presence, { source: undefined });
  presence.lossCount += 1; // makes in-flight reads of the old file retry
  presence.isEntryAhead = true;
}

/** Returns the present chunks that are stored in the pack file. */
export function chunksInOwnFile({ present, source }: PresentChunks): ChunkSet {
  const own = copyChunkSet(present);
  for (const chunk of chunksOf(present)) if (isInSource(source, chunk)) removeChunk(own, chunk);
  return own;
}

/** Takes a snapshot of the present chunks before a sync. Data written during the sync belongs to the next snapshot. */
export function markOf({ present, presentBytes, dataEnd, source }: PresentChunks): PresenceMark {
  return {
    source,
    bits: new Uint8Array(present.bits),
    presentBytes,
    dataEnd,
  };
}

/** Records that `mark` has been written to the pack entry, which makes its chunks durable. */
export function confirmMark(presence: PresentChunks, mark: PresenceMark): void {
  const { present } = presence;
  const isAll = Buffer.compare(present.bits, mark.bits) === 0;
  presence.durable = isAll ? sharedSet(present) : { ...present, bits: new Uint8Array(mark.bits) };
  if (isAll) presence.present = presence.durable;
  presence.durableBytes = mark.presentBytes;
  presence.isEntryAhead = false;
}

/**
 * Returns a snapshot of only the durable chunks. It can be written to the pack entry without syncing the file first,
 * for example after chunks are dropped.
 */
export function durableMark(presence: PresentChunks): PresenceMark {
  const { durable, durableBytes, dataEnd, source } = presence;
  return {
    source: isEmpty(durable) ? undefined : source,
    bits: new Uint8Array(durable.bits),
    presentBytes: durableBytes,
    dataEnd,
  };
}

/**
 * Reverts to the durable chunks after a failed sync, which leaves the state of all other data unknown. Returns whether
 * any chunks were lost.
 */
export function rollBack(presence: PresentChunks): boolean {
  const hasLost = presence.presentBytes !== presence.durableBytes;
  presence.present = presence.durable;
  const source = isEmpty(presence.durable) ? undefined : presence.source;
  setContent(presence, { presentBytes: presence.durableBytes, source });
  presence.lossCount += 1;
  return hasLost;
}

/** Marks all chunks absent, after the file that stored them was deleted. */
export function loseAll(presence: PresentChunks): void {
  presence.present = sharedSet(createChunkSet(presence.present.chunkCount));
  presence.durable = presence.present;
  setContent(presence, { presentBytes: 0, source: undefined });
  presence.durableBytes = 0;
  presence.lossCount += 1;
  presence.isEntryAhead = true;
}

/**
 * Marks chunks absent and returns how many were present. If any of them is in a finished source file, the entire pack
 * is dropped, because that file is read-only.
 */
export function dropPresent(presence: PresentChunks, descriptor: PackDescriptor, chunks: ChunkSet): number {
  const { source } = presence;
  if (source && !isFilling(source) && [...chunksOf(chunks)].some((chunk) => isInSource(source, chunk))) {
    loseAll(presence);
    return descriptor.chunkCount;
  }
  let dropped = 0;
  for (const chunk of chunksOf(chunks)) {
    if (!hasChunk(presence.present, chunk)) continue;
    drop(presence, chunk, chunkLength(descriptor, chunk));
    dropped += 1;
  }
  if (dropped > 0) presence.lossCount += 1;
  return dropped;
}

function drop(presence: PresentChunks, chunk: number, bytes: number): void {
  removeChunk(ownPresent(presence), chunk);
  setContent(presence, { presentBytes: presence.presentBytes - bytes });
  if (!hasChunk(presence.durable, chunk)) return;
  removeChunk(ownDurable(presence), chunk);
  presence.durableBytes -= bytes;
  presence.isEntryAhead = true;
}

/** Returns the first absent chunk of a run. */
export function firstAbsent(presence: PresentChunks, { first, count }: ChunkRun): number | undefined {
  const end = endOfRun(presence.present, first, first + count);
  return end < first + count ? end : undefined;
}

/** Splits a mask into runs of consecutive chunks. */
export function maskRuns(firstChunk: number, mask: number): ChunkRun[] {
  const runs: ChunkRun[] = [];
  for (let i = 0; mask >> i !== 0; i += 1) {
    if (((mask >> i) & 1) === 0) continue;
    let end = i;
    while ((mask >> end) & 1) end += 1;
    runs.push({ first: firstChunk + i, count: end - i });
    i = end;
  }
  return runs;
}
