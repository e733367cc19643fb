// Completes an image file by copying in the chunks that are stored elsewhere, and verifies a file against its image.
import { open } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import { addChunk, createChunkSet, digestRangesSync, isEmpty, isZero, limits } from '@quarry/content';
import type { ImageRun, PackId, CachedImage } from '@quarry/content';
import { allocateBlock, errorCode, type FileRange } from '@quarry/runtime';
import { createRangeCopier, type RangeCopy } from '@quarry/runtime/linux';
import { CacheError } from './errors.ts';
import { readFully } from './handle-pool.ts';
import { openChunks, type OpenParts } from './open-chunks.ts';
import { findDamaged } from './pack-reader.ts';
import { bytesBetween, bytesOfRun, placesOf, splitAtPieces } from './pack-source.ts';
import type { Place } from './pack-source.ts';
import type { KnownPack } from './known-pack.ts';
import { firstAbsent } from './present-chunks.ts';

/** Number of chunks that are verified and copied per batch. */
const BATCH_CHUNKS = limits.maxChunksPerPack;

/** The context of one operation on an image file. */
export interface ImageJob {
  readonly image: CachedImage;
  readonly directory: string;
  /** Path prefix shared by all files of the image in `directory`. */
  readonly prefix: string;
  /** All packs of the image. Each is marked as in use for the duration of the operation. */
  readonly packs: ReadonlyMap<PackId, KnownPack>;
  /** Throws if the operation has been canceled. */
  readonly check: () => void;
}

/** Consecutive chunks of an image that are stored contiguously in the cache, at most one piece in size. */
interface Step extends ImageRun {
  readonly pack: KnownPack;
  readonly place: Place;
}

function* stepsOf({ image, packs }: ImageJob): Generator<Step> {
  for (const run of image.runs) {
    const { descriptor } = run;
    const pack = packs.get(descriptor.id) as KnownPack;
    for (const part of splitAtPieces(descriptor, run)) {
      for (const place of placesOf(pack.presence.source, descriptor, part)) {
        const offset = run.offset + bytesBetween(descriptor, run.first, place.first);
        yield { pack, descriptor, first: place.first, count: place.count, offset, place };
      }
    }
  }
}

function isPlaced({ place, offset }: Step, path: string): boolean {
  return place.source?.path === path && place.position === offset;
}

/** Returns the number of bytes that still have to be copied into the image file at `path`. */
export function findMissingBytes(job: ImageJob, path: string): number {
  let bytes = 0;
  for (const step of stepsOf(job)) {
    if (!isPlaced(step, path)) bytes += bytesOfRun(step.descriptor, step);
  }
  return bytes;
}

/** @throws CacheError CACHE_CHUNK_ABSENT if any chunk of the image is missing from the cache */
export function checkPresent(job: ImageJob): void {
  for (const run of job.image.runs) {
    const { presence } = job.packs.get(run.descriptor.id) as KnownPack;
    if (firstAbsent(presence, run) !== undefined) throw lostChunksError(job);
  }
}

export function lostChunksError({ image: { name } }: ImageJob): CacheError {
  const message = `chunks of image ${name} are missing from the cache or corrupt. Download them again`;
  return new CacheError('CACHE_CHUNK_ABSENT', message, { details: { image: name }, canRetry: true });
}

/**
 * Verifies the chunks that are stored outside the image file, then copies or clones them into it. Unless `isVerified`
 * is set, also verifies the chunks that were downloaded directly into the file. Continues after a corrupt chunk, so
 * that a single call finds all of them.
 * @throws CacheError CACHE_CHUNK_ABSENT if a chunk to be read is absent or corrupt. Corrupt chunks are marked absent
 */
export async function completeImage(
  parts: OpenParts,
  job: ImageJob,
  { path, file, isVerified }: { readonly path: string; readonly file: FileHandle; readonly isVerified: boolean },
): Promise<void> {
  const { digestRanges = async (ranges) => digestRangesSync(ranges) } = job.image;
  const copier = createRangeCopier();
  let hasLostChunks = false;
  /**
   * Verifies the given chunk ranges of one pack and copies them into the image file. Resolves to false if a chunk is
   * absent or corrupt.
   */
  const take = async (steps: readonly Step[]): Promise<boolean> => {
    const { pack, descriptor } = steps[0] as Step;
    await using opened = await openChunks(parts, pack, descriptor, steps).catch(ignoreAbsent);
    if (!opened) return false;
    const damaged = createChunkSet(descriptor.chunkCount);
    for (const chunk of await opened.findDamaged(digestRanges)) addChunk(damaged, chunk);
    if (!isEmpty(damaged)) await parts.marks.drop(pack, descriptor, damaged);
    else if (!hasLostChunks) await copier.copy(file.fd, copiesOf(steps, opened.ranges, path));
    return isEmpty(damaged) && opened.isIntact();
  };
  for (const steps of batchesOf(stepsOf(job).filter((step) => !isVerified || !isPlaced(step, path)))) {
    job.check();
    for (const ofPack of Map.groupBy(steps, ({ pack }) => pack).values())
      if (!(await take(ofPack))) hasLostChunks = true;
  }
  if (hasLostChunks) throw lostChunksError(job);
}

function ignoreAbsent(error: unknown): undefined {
  if (errorCode(error) !== 'CACHE_CHUNK_ABSENT') throw error;
  return undefined;
}

function* batchesOf(steps: Iterable<Step>): Generator<Step[]> {
  let batch: Step[] = [];
  let chunkCount = 0;
  for (const step of steps) {
    batch.push(step);
    chunkCount += step.count;
    if (chunkCount < BATCH_CHUNKS) continue;
    yield batch;
    batch = [];
    chunkCount = 0;
  }
  if (batch.length > 0) yield batch;
}

/** Plans the copies into the image file. `ranges` holds the source ranges of each step, from `OpenChunks`. */
function copiesOf(steps: readonly Step[], ranges: readonly (readonly FileRange[])[], path: string): RangeCopy[] {
  return steps.flatMap((step, i) => {
    let end = step.offset;
    const copies = (ranges[i] ?? []).map((range) => {
      end += range.length;
      return { ...range, to: end - range.length };
    });
    return isPlaced(step, path) ? [] : copies;
  });
}

/**
 * Checks that a file of the correct size matches the image byte for byte. Reads the entire file, including zero ranges.
 */
export async function hasImageBytes(job: ImageJob, path: string): Promise<boolean> {
  await using file = await open(path);
  const buffer = allocateBlock(limits.maxPieceBytes);
  let end = 0;
  const readNext = async (length: number): Promise<Uint8Array> => {
    job.check();
    const bytes = buffer.subarray(0, await readFully(file, buffer.subarray(0, length), end));
    end += length;
    return bytes;
  };
  const hasZerosUntil = async (offset: number): Promise<boolean> => {
    while (end < offset) if (!isZero(await readNext(Math.min(buffer.length, offset - end)))) return false;
    return true;
  };
  for (const step of stepsOf(job)) {
    if (!(await hasZerosUntil(step.offset))) return false;
    const bytes = await readNext(bytesOfRun(step.descriptor, step));
    if (findDamaged(step.descriptor, step, bytes).length > 0) return false;
  }
  return await hasZerosUntil(job.image.imageBytes);
}
