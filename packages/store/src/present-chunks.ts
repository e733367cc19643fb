import {
  addPieceMask,
  chunkLength,
  chunkOffset,
  chunksOf,
  copyChunkSet,
  createChunkSet,
  fullPieceMask,
  fullChunkSet,
  hasChunk,
  isEmpty,
  maskedBytes,
  packBytes,
  pieceChunks,
  pieceMask,
  removeChunk,
} from '@quarry/content';
import type { ChunkSet, PackDescriptor } from '@quarry/content';
import { clearFrame, createLastingFrameTable, frameBytes, framesWithin, setFrame } from './frame-table.ts';
import type { FrameTable } from './frame-table.ts';
import type { PackRecord } from './pack-record.ts';
import { isFilling, isInSource } from './pack-source.ts';
import type { ChunkRun, PackSource } from './pack-source.ts';

/**
 * The chunks of a pack that are present, and those that its record on disk names. The functions here only calculate:
 * the caller writes the data.
 *   written → present → (sync of the file) → marked → (write of the record) → durable
 * `present` contains all of `durable`. The record names only chunks in `durable`, except while `isRecordAhead` is true.
 * A piece is stored as plain chunks, of which some may be missing, or as a frame with all chunks. This does not change
 * while one of its chunks is present, so `present` and `durable` share one table of frames.
 * To save memory, equal sets are the same object, and all complete packs share one set. Therefore a set must be copied
 * before a change, and must not be stored elsewhere.
 */
export interface PresentChunks {
  present: ChunkSet;
  durable: ChunkSet;
  /** Undefined if no piece is stored as a frame. */
  frames: FrameTable | undefined;
  presentBytes: number;
  durableBytes: number;
  /** Size of the present chunks in the files of the store. */
  storedBytes: number;
  durableStoredBytes: number;
  /** End of the last chunk or frame in the pack's own file. */
  dataEnd: number;
  /**
   * Set if chunks have their places in another file. In an image file that the store still writes, some may be absent.
   * In other files all that have a place are present, and are dropped together.
   */
  source: PackSource | undefined;
  /** Number of times at which chunks were dropped. A read during a drop may return new data in the other encoding. */
  lossCount: number;
  /**
   * The record still names dropped chunks. Their place must not be written before the record is written again: after a
   * crash, incomplete data would count as present.
   */
  isRecordAhead: boolean;
}

/** Content of a record after the next sync of the file. */
export type PresenceMark = Pick<PackRecord, 'bits' | 'presentBytes' | 'storedBytes' | 'dataEnd' | 'frames' | 'source'>;

export function createPresentChunks(chunkCount: number): PresentChunks {
  const present = createChunkSet(chunkCount);
  return presenceOf(present, { presentBytes: 0, storedBytes: 0, dataEnd: 0, frames: undefined });
}

export function recordedPresentChunks({ chunkCount, bits, ...mark }: PackRecord): PresentChunks {
  return presenceOf({ chunkCount, bits }, mark);
}

function presenceOf(durable: ChunkSet, mark: Omit<PresenceMark, 'bits'>): PresentChunks {
  const { presentBytes, storedBytes, dataEnd, frames, source } = mark;
  const shared = sharedSet(durable);
  return {
    present: shared,
    durable: shared,
    frames,
    presentBytes,
    durableBytes: presentBytes,
    storedBytes,
    durableStoredBytes: storedBytes,
    dataEnd,
    source,
    lossCount: 0,
    isRecordAhead: false,
  };
}

const wholeSets = new Map<number, ChunkSet>();

/** Returns the common set if all chunks are present. */
function sharedSet(set: ChunkSet): ChunkSet {
  const whole = wholeSets.get(set.chunkCount) ?? fullChunkSet(set.chunkCount);
  wholeSets.set(set.chunkCount, whole);
  return Buffer.compare(set.bits, whole.bits) === 0 ? whole : set;
}

export function isWhole({ present }: PresentChunks): boolean {
  return sharedSet(present) === wholeSets.get(present.chunkCount);
}

/** Returns a set of present chunks that can be changed. */
function ownPresent(presence: PresentChunks): ChunkSet {
  const { present, durable } = presence;
  if (present === durable || present === wholeSets.get(present.chunkCount)) presence.present = copyChunkSet(present);
  return presence.present;
}

/** Returns a set of durable chunks that can be changed. */
function ownDurable(presence: PresentChunks): ChunkSet {
  const { present, durable } = presence;
  if (durable === present || durable === wholeSets.get(durable.chunkCount)) presence.durable = copyChunkSet(durable);
  return presence.durable;
}

/** Returns the absent chunks of the mask. */
export function absentMask(presence: PresentChunks, descriptor: PackDescriptor, piece: number, mask: number): number {
  return mask & ~pieceMask(presence.present, piece, descriptor.chunksPerPiece);
}

/** Adds plain chunks. Returns those that are new. */
export function addPresent(presence: PresentChunks, descriptor: PackDescriptor, piece: number, mask: number): number {
  const added = absentMask(presence, descriptor, piece, mask);
  if (added === 0) return 0;
  const bytes = maskedBytes(descriptor, piece, added);
  addPieceMask(ownPresent(presence), piece, descriptor.chunksPerPiece, added);
  presence.presentBytes += bytes;
  presence.storedBytes += bytes;
  const { first, count } = pieceChunks(descriptor, piece);
  for (let i = 0; i < count; i += 1) {
    const isInOwnFile = ((added >> i) & 1) === 1 && !isInSource(presence.source, first + i);
    if (isInOwnFile) presence.dataEnd = Math.max(presence.dataEnd, chunkOffset(descriptor, first + i + 1));
  }
  return added;
}

/** Adds a piece as a frame. None of its chunks may be present. Returns its chunks. */
export function addFrame(
  presence: PresentChunks,
  descriptor: PackDescriptor,
  piece: number,
  frame: { readonly bytes: number; readonly check: number },
): number {
  const added = fullPieceMask(descriptor, piece);
  if (absentMask(presence, descriptor, piece, added) !== added)
    throw new TypeError(`piece ${piece} is present in part`);
  addPieceMask(ownPresent(presence), piece, descriptor.chunksPerPiece, added);
  presence.frames ??= createLastingFrameTable(descriptor.chunkCount);
  setFrame(presence.frames, piece, frame.bytes, frame.check);
  presence.presentBytes += maskedBytes(descriptor, piece, added);
  presence.storedBytes += frame.bytes;
  const start = chunkOffset(descriptor, pieceChunks(descriptor, piece).first);
  presence.dataEnd = Math.max(presence.dataEnd, start + frame.bytes);
  return added;
}

/** Marks every chunk of an empty pack as present, with its data in another file. */
export function addSource(presence: PresentChunks, descriptor: PackDescriptor, source: PackSource): void {
  if (!isEmpty(presence.present)) throw new TypeError('chunks of the pack are in its own file');
  presence.present = sharedSet(fullChunkSet(descriptor.chunkCount));
  presence.presentBytes = packBytes(descriptor);
  presence.source = source;
}

/** Called when the present chunks of the source are durable in the pack's own file. */
export function forgetSource(presence: PresentChunks, descriptor: PackDescriptor): void {
  const isForeign = presence.source?.placedBytes === 0;
  if (isForeign) {
    presence.storedBytes = presence.presentBytes;
    presence.durableStoredBytes = presence.durableBytes;
  }
  for (const chunk of chunksOf(presence.present))
    if (isInSource(presence.source, chunk))
      presence.dataEnd = Math.max(presence.dataEnd, chunkOffset(descriptor, chunk + 1));
  presence.source = undefined;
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
export function markOf({ present, presentBytes, storedBytes, dataEnd, frames, source }: PresentChunks): PresenceMark {
  return {
    source,
    bits: new Uint8Array(present.bits),
    presentBytes,
    storedBytes,
    dataEnd,
    frames: framesWithin(frames, present),
  };
}

/** Called when the record contains `mark`. */
export function confirmMark(presence: PresentChunks, mark: PresenceMark): void {
  const { present } = presence;
  const isAll = Buffer.compare(present.bits, mark.bits) === 0;
  presence.durable = isAll ? sharedSet(present) : { ...present, bits: new Uint8Array(mark.bits) };
  if (isAll) presence.present = presence.durable;
  presence.durableBytes = mark.presentBytes;
  presence.durableStoredBytes = mark.storedBytes;
  presence.isRecordAhead = false;
}

/** Returns the content of a record that needs no sync, for a drop. */
export function durableMark(presence: PresentChunks): PresenceMark {
  const { durable, durableBytes, durableStoredBytes, dataEnd, frames, source } = presence;
  return {
    source: isEmpty(durable) ? undefined : source,
    bits: new Uint8Array(durable.bits),
    presentBytes: durableBytes,
    storedBytes: durableStoredBytes,
    dataEnd,
    frames: framesWithin(frames, durable),
  };
}

/**
 * Called when a sync has failed. The state of the data is unknown, so only durable chunks remain. Returns whether
 * chunks were lost.
 */
export function rollBack(presence: PresentChunks): boolean {
  const hasLost = presence.presentBytes !== presence.durableBytes;
  presence.present = presence.durable;
  presence.frames = framesWithin(presence.frames, presence.durable);
  if (isEmpty(presence.durable)) presence.source = undefined;
  presence.presentBytes = presence.durableBytes;
  presence.storedBytes = presence.durableStoredBytes;
  presence.lossCount += 1;
  return hasLost;
}

/** Called when the file with the chunks was deleted. */
export function loseAll(presence: PresentChunks): void {
  presence.present = createChunkSet(presence.present.chunkCount);
  presence.durable = presence.present;
  presence.frames = undefined;
  presence.source = undefined;
  presence.presentBytes = 0;
  presence.durableBytes = 0;
  presence.storedBytes = 0;
  presence.durableStoredBytes = 0;
  presence.lossCount += 1;
  presence.isRecordAhead = true;
}

/**
 * Drops chunks, and all other chunks of their frames. A chunk in a source that the store cannot write drops the whole
 * pack. Returns how many were present.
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
    const piece = Math.floor(chunk / descriptor.chunksPerPiece);
    const inFrame = frameBytes(presence.frames, piece);
    dropped +=
      inFrame > 0
        ? drop(presence, descriptor, pieceChunks(descriptor, piece), inFrame)
        : drop(presence, descriptor, { first: chunk, count: 1 }, chunkLength(descriptor, chunk));
    if (inFrame > 0 && presence.frames) clearFrame(presence.frames, piece);
  }
  if (dropped > 0) presence.lossCount += 1;
  return dropped;
}

/** Drops present chunks with `storedBytes` in the file. Either all of them are durable or none. */
function drop(
  presence: PresentChunks,
  descriptor: PackDescriptor,
  { first, count }: ChunkRun,
  storedBytes: number,
): number {
  const isDurable = hasChunk(presence.durable, first);
  const bytes = chunkOffset(descriptor, first + count) - chunkOffset(descriptor, first);
  const [present, durable] = [ownPresent(presence), ownDurable(presence)];
  for (let chunk = first; chunk < first + count; chunk += 1) {
    removeChunk(present, chunk);
    removeChunk(durable, chunk);
  }
  presence.presentBytes -= bytes;
  presence.storedBytes -= storedBytes;
  if (!isDurable) return count;
  presence.durableBytes -= bytes;
  presence.durableStoredBytes -= storedBytes;
  presence.isRecordAhead = true;
  return count;
}

/** Returns the first absent chunk of a run. */
export function firstAbsent(presence: PresentChunks, { first, count }: ChunkRun): number | undefined {
  for (let chunk = first; chunk < first + count; chunk += 1) if (!hasChunk(presence.present, chunk)) return chunk;
  return undefined;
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
