// Maps the chunks of a pack to their locations on disk. A pack can have one image file as its *source file*. A chunk
// that has been assigned an offset in the source file is stored there, and all other chunks are stored in the pack
// file.
import { chunkLength, chunkOffset, NOWHERE, pieceChunks } from '@quarry/content';
import type { ChunkRun, PackDescriptor } from '@quarry/content';

export type { ChunkRun };

export interface SourceFile {
  readonly path: string;
  /** Either FILLING or a value from `finishedState`. */
  readonly state: string;
}

export interface PackSource extends SourceFile {
  /** Sorted by chunk number. The first run starts at chunk 0. */
  readonly runs: readonly SourceRun[];
  /** Total size of the chunks that have an offset in this file. */
  readonly placedBytes: number;
}

/**
 * The chunks from `chunk` up to the start of the next run are stored contiguously in the source file, starting at
 * offset `position`. If `position` is NOWHERE, they are stored in the pack file instead.
 */
interface SourceRun {
  readonly chunk: number;
  readonly position: number;
}

/** Consecutive chunks that are stored contiguously in one file, starting at byte offset `position`. */
export interface Place extends ChunkRun {
  /** Undefined if the chunks are in the pack file. */
  readonly source: PackSource | undefined;
  readonly position: number;
}

/**
 * The `state` of an image file that the cache is still writing. In any other state, every chunk that has an offset in
 * the file is present.
 */
export const FILLING = '';

export function isFilling(source: PackSource | undefined): boolean {
  return source?.state === FILLING;
}

const FINISHED = 'read-only:';

/** Builds the `state` of a finished image file from its `fileState` and its number of packs. */
export function finishedState(state: string, packCount: number): string {
  return `${FINISHED}${packCount}:${state}`;
}

export function isFinished(source: SourceFile | undefined): boolean {
  return source?.state.startsWith(FINISHED) === true;
}

/**
 * Whether a finished source file, whose current `fileState` is `now`, is still valid for reading. The mtime is ignored
 * because Nova updates it on every use.
 */
export function isUnchanged({ state }: SourceFile, now: string): boolean {
  return state.includes(`:${now.slice(0, now.lastIndexOf('-'))}-`);
}

/**
 * Describes where a pack's chunks are stored in an image file that is being filled. `positions` holds each chunk's
 * offset in the file, or NOWHERE.
 */
export function imageSource(path: string, descriptor: PackDescriptor, positions: readonly number[]): PackSource {
  if (positions.length !== descriptor.chunkCount)
    throw new TypeError(`got ${positions.length} positions for ${descriptor.chunkCount} chunks`);
  const runs: SourceRun[] = [];
  let placedBytes = 0;
  let end: number | undefined;
  for (const [chunk, position] of positions.entries()) {
    if (position !== end) runs.push({ chunk, position });
    end = position === NOWHERE ? NOWHERE : position + chunkLength(descriptor, chunk);
    if (position !== NOWHERE) placedBytes += chunkLength(descriptor, chunk);
  }
  return { path, state: FILLING, runs, placedBytes };
}

export function isInSource(source: PackSource | undefined, chunk: number): boolean {
  return source !== undefined && source.runs[runIndexOf(source, chunk)]?.position !== NOWHERE;
}

/** Splits a run of chunks into contiguous file ranges, in chunk order. */
export function placesOf(source: PackSource | undefined, descriptor: PackDescriptor, run: ChunkRun): Place[] {
  const inOwnFile = ({ first, count }: ChunkRun): Place => ({
    first,
    count,
    source: undefined,
    position: chunkOffset(descriptor, first),
  });
  if (!source) return [inOwnFile(run)];
  const places: Place[] = [];
  const end = run.first + run.count;
  for (let first = run.first, index = runIndexOf(source, first); first < end; index += 1) {
    const { chunk, position } = source.runs[index] as SourceRun;
    const count = Math.min(end, source.runs[index + 1]?.chunk ?? end) - first;
    const skippedBytes = bytesBetween(descriptor, chunk, first);
    if (position === NOWHERE) places.push(inOwnFile({ first, count }));
    else places.push({ first, count, source, position: position + skippedBytes });
    first += count;
  }
  return places;
}

/** Binary search for the run that contains a chunk. */
function runIndexOf({ runs }: PackSource, chunk: number): number {
  let low = 0;
  let high = runs.length - 1;
  while (low < high) {
    const middle = Math.ceil((low + high) / 2);
    if ((runs[middle] as SourceRun).chunk <= chunk) low = middle;
    else high = middle - 1;
  }
  return low;
}

/** Returns the uncompressed size of the chunks from `first` up to, but not including, `end`. */
export function bytesBetween(descriptor: PackDescriptor, first: number, end: number): number {
  return chunkOffset(descriptor, end) - chunkOffset(descriptor, first);
}

export function bytesOfRun(descriptor: PackDescriptor, { first, count }: ChunkRun): number {
  return bytesBetween(descriptor, first, first + count);
}

export function chunksOfRun({ first, count }: ChunkRun): number[] {
  return Array.from({ length: count }, (_, i) => first + i);
}

/** Splits a run at piece boundaries, so that no part is larger than `limits.maxPieceBytes`. */
export function splitAtPieces(descriptor: PackDescriptor, run: ChunkRun): ChunkRun[] {
  const parts: ChunkRun[] = [];
  const end = run.first + run.count;
  for (let first = run.first; first < end;) {
    const piece = pieceChunks(descriptor, Math.floor(first / descriptor.chunksPerPiece));
    const count = Math.min(end, piece.first + piece.count) - first;
    parts.push({ first, count });
    first += count;
  }
  return parts;
}
