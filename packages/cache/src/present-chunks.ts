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
import type { PackRecord } from './pack-record.ts';
import { isFilling, isInSource } from './pack-source.ts';
import type { ChunkRun, PackSource } from './pack-source.ts';
import { isShared, sharedSet } from './shared-sets.ts';

/**
 * The chunks of a pack that are present, and those that its record on disk names. The functions here only calculate:
 * the caller writes the data.
 *   written → present → (sync of the file) → marked → (write of the record) → durable
 * `present` contains all of `durable`. The record names only chunks in `durable`, except while `isRecordAhead` is true.
 * To save memory, equal sets are the same object, also among packs. Therefore a set must be copied
 * before a change, and must not be stored elsewhere.
 */
export interface PresentChunks {
  present: ChunkSet;
  durable: ChunkSet;
  readonly presentBytes: number;
  durableBytes: number;
  /** End of the last chunk in the pack's own file. */
  dataEnd: number;
  /**
   * Set if chunks have their places in another file. In an image file that the cache still writes, some may be absent.
   * In other files all that have a place are present, and are dropped together.
   */
  readonly source: PackSource | undefined;
  /** Number of times at which chunks were dropped. A read during a drop may return a hole, or a partial write. */
  lossCount: number;
  /**
   * The record still names dropped chunks. Their place must not be written before the record is written again: after a
   * crash, incomplete data would count as present.
   */
  isRecordAhead: boolean;
  /** Called after each `setContent`. */
  onContent: ((before: PackContent) => void) | undefined;
}

export type PackContent = Pick<PresentChunks, 'presentBytes' | 'source'>;

/** Content of a record after the next sync of the file. */
export type PresenceMark = Pick<PackRecord, 'bits' | 'presentBytes' | 'dataEnd' | 'source'>;

export function createPresentChunks(chunkCount: number): PresentChunks {
  const present = createChunkSet(chunkCount);
  return presenceOf(present, { presentBytes: 0, dataEnd: 0 });
}

export function recordedPresentChunks({ chunkCount, bits, ...mark }: PackRecord): PresentChunks {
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
    isRecordAhead: false,
    onContent: undefined,
  };
}

/** The only way to change these fields, because the totals of the cache depend on them. */
export function setContent(presence: PresentChunks, content: Partial<PackContent>): void {
  const { presentBytes, source } = presence;
  Object.assign(presence, content);
  presence.onContent?.({ presentBytes, source });
}

/** Returns a set of present chunks that can be changed. */
function ownPresent(presence: PresentChunks): ChunkSet {
  const { present, durable } = presence;
  if (present === durable || isShared(present)) presence.present = copyChunkSet(present);
  return presence.present;
}

/** Returns a set of durable chunks that can be changed. */
function ownDurable(presence: PresentChunks): ChunkSet {
  const { present, durable } = presence;
  if (durable === present || isShared(durable)) presence.durable = copyChunkSet(durable);
  return presence.durable;
}

/** Returns the absent chunks of the mask. */
export function absentMask(presence: PresentChunks, descriptor: PackDescriptor, piece: number, mask: number): number {
  return mask & ~pieceMask(presence.present, piece, descriptor.chunksPerPiece);
}

/** Adds chunks. Returns those that are new. */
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

/** Called when the present chunks of the source are durable in the pack's own file. */
export function forgetSource(presence: PresentChunks, descriptor: PackDescriptor): void {
  for (const chunk of chunksOf(presence.present))
    if (isInSource(presence.source, chunk))
      presence.dataEnd = Math.max(presence.dataEnd, chunkOffset(descriptor, chunk + 1));
  setContent(presence, { source: undefined });
  presence.lossCount += 1; // a read of the source may fail from now on, which must drop nothing
  presence.isRecordAhead = true;
}

/** Returns the present chunks that lie in the pack's own file. */
export function chunksInOwnFile({ present, source }: PresentChunks): ChunkSet {
  const own = copyChunkSet(present);
  for (const chunk of chunksOf(present)) if (isInSource(source, chunk)) removeChunk(own, chunk);
  return own;
}

/** Called before the sync. Data that is written during the sync belongs to the next mark. */
export function markOf({ present, presentBytes, dataEnd, source }: PresentChunks): PresenceMark {
  return {
    source,
    bits: new Uint8Array(present.bits),
    presentBytes,
    dataEnd,
  };
}

/** Called when the record contains `mark`. */
export function confirmMark(presence: PresentChunks, mark: PresenceMark): void {
  const { present } = presence;
  const isAll = Buffer.compare(present.bits, mark.bits) === 0;
  presence.durable = isAll ? sharedSet(present) : { ...present, bits: new Uint8Array(mark.bits) };
  if (isAll) presence.present = presence.durable;
  presence.durableBytes = mark.presentBytes;
  presence.isRecordAhead = false;
}

/** Returns the content of a record that needs no sync, for a drop. */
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
 * Called when a sync has failed. The state of the data is unknown, so only durable chunks remain. Returns whether
 * chunks were lost.
 */
export function rollBack(presence: PresentChunks): boolean {
  const hasLost = presence.presentBytes !== presence.durableBytes;
  presence.present = presence.durable;
  const source = isEmpty(presence.durable) ? undefined : presence.source;
  setContent(presence, { presentBytes: presence.durableBytes, source });
  presence.lossCount += 1;
  return hasLost;
}

/** Called when the file with the chunks was deleted. */
export function loseAll(presence: PresentChunks): void {
  presence.present = sharedSet(createChunkSet(presence.present.chunkCount));
  presence.durable = presence.present;
  setContent(presence, { presentBytes: 0, source: undefined });
  presence.durableBytes = 0;
  presence.lossCount += 1;
  presence.isRecordAhead = true;
}

/** A chunk in a source that the cache cannot write drops the whole pack. Returns how many chunks were present. */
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
  presence.isRecordAhead = true;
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
