// Where the chunks of a pack lie. A pack can have one image file as its *source*. A chunk that has a place in the
// source lies there, and any other chunk lies in the pack's own file.
import { chunkLength, chunkOffset, NOWHERE, pieceChunks } from '@quarry/content';
import type { ChunkRun, PackDescriptor } from '@quarry/content';

export type { ChunkRun };

export interface SourceFile {
  readonly path: string;
  /** FILLING, or from `finishedState`. */
  readonly state: string;
}

export interface PackSource extends SourceFile {
  /** In the order of the chunks. The first run starts with chunk 0. */
  readonly runs: readonly SourceRun[];
  /** Size of the chunks with a place in the file. */
  readonly placedBytes: number;
}

/**
 * From this chunk to that of the next run, chunks follow each other, starting at `position`. If that is NOWHERE, they
 * lie in the pack's own file.
 */
interface SourceRun {
  readonly chunk: number;
  readonly position: number;
}

/** Chunks that follow each other in one file, from the byte `position` on. */
export interface Place extends ChunkRun {
  /** Undefined for the pack's own file. */
  readonly source: PackSource | undefined;
  readonly position: number;
}

/** `state` of an image file that the cache still writes. In any other source, all chunks with a place are present. */
export const FILLING = '';

export function isFilling(source: PackSource | undefined): boolean {
  return source?.state === FILLING;
}

const FINISHED = 'read-only:';

/** `state` of an image file that was finished with this `fileState` and this number of packs. */
export function finishedState(state: string, packCount: number): string {
  return `${FINISHED}${packCount}:${state}`;
}

export function isFinished(source: SourceFile | undefined): boolean {
  return source?.state.startsWith(FINISHED) === true;
}

/**
 * Whether a finished source with the `fileState` `now` can still be read. Its time does not count, because Nova sets
 * that at each use.
 */
export function isUnchanged({ state }: SourceFile, now: string): boolean {
  return state.includes(`:${now.slice(0, now.lastIndexOf('-'))}-`);
}

/** Describes a pack in an image file that the cache fills. `positions`: the place of each chunk, or NOWHERE. */
export function imageSource(path: string, descriptor: PackDescriptor, positions: readonly number[]): PackSource {
  if (positions.length !== descriptor.chunkCount)
    throw new TypeError(`${positions.length} places for ${descriptor.chunkCount} chunks`);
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

/** Returns the places of all chunks of a run, in their order. */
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

/** Plain size of the chunks from `first` to before `end`. */
export function bytesBetween(descriptor: PackDescriptor, first: number, end: number): number {
  return chunkOffset(descriptor, end) - chunkOffset(descriptor, first);
}

export function bytesOfRun(descriptor: PackDescriptor, { first, count }: ChunkRun): number {
  return bytesBetween(descriptor, first, first + count);
}

export function chunksOfRun({ first, count }: ChunkRun): number[] {
  return Array.from({ length: count }, (_, i) => first + i);
}

/** Splits a run where a piece ends, so that no part has more than `limits.maxPieceBytes`. */
export function splitAtPieces(descriptor: PackDescriptor, run: ChunkRun): ChunkRun[] {
  const parts: ChunkRun[] = [];
  const end = run.first + run.count;
  for (let first = run.first; first < end; ) {
    const piece = pieceChunks(descriptor, Math.floor(first / descriptor.chunksPerPiece));
    const count = Math.min(end, piece.first + piece.count) - first;
    parts.push({ first, count });
    first += count;
  }
  return parts;
}
