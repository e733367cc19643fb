// Completes an image file by copying in the chunks that are stored elsewhere, and verifies a file against its image.
import { open } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import { addChunk, chunkLength, createChunkSet, digestRangesSync, findDiffering } from '@quarry/content';
import { isEmpty, isZero, limits } from '@quarry/content';
import type { DigestRanges, ImageRun, PackDescriptor, PackId, CachedImage } from '@quarry/content';
import { allFinished, errorCode, type FileRange } from '@quarry/runtime';
import { createRangeCopier, type RangeCopy } from '@quarry/runtime/linux';
import { CacheError } from './errors.ts';
import { openChunks, type OpenParts } from './open-chunks.ts';
import { bytesBetween, bytesOfRun, chunksOfRun, placesOf, splitAtPieces } from './pack-source.ts';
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
 * Copies or clones the chunks that are stored elsewhere into the image file, and verifies that file on the device. If
 * this process created the file (`isOwnFile`), the chunks that have just arrived in it are not read again. Continues after
 * a corrupt chunk, so that a single call finds all of them.
 * @throws CacheError CACHE_CHUNK_ABSENT if a chunk to be read is absent or corrupt. Corrupt chunks are marked absent
 */
export async function completeImage(
  parts: OpenParts,
  job: ImageJob,
  { path, file, isOwnFile }: { readonly path: string; readonly file: FileHandle; readonly isOwnFile: boolean },
): Promise<void> {
  const digestRanges = digestRangesOf(job);
  const { isOld = () => true } = job.image;
  const isVerified = (step: Step): boolean =>
    isOwnFile && isPlaced(step, path) && !chunksOfRun(step).some((chunk) => isOld(step.pack.id, chunk));
  const copier = createRangeCopier({ skipsBadBlocks: true });
  let hasLostChunks = false;
  /**
   * Copies the given chunk ranges of one pack into the image file and verifies them there. Resolves to false if a chunk is
   * absent or corrupt.
   */
  const take = async (steps: readonly Step[]): Promise<boolean> => {
    const { pack, descriptor } = steps[0] as Step;
    await using opened = await openChunks(parts, pack, descriptor, steps).catch(ignoreAbsent);
    if (!opened) return false;
    const copies = copiesOf(steps, opened.ranges, path);
    const copyAndVerify = async (): Promise<boolean> => {
      await copier.copy(file.fd, copies);
      if (copies.length > 0) await file.datasync();
      return await hasSteps(job, file.fd, steps);
    };
    if (!hasLostChunks && (await copyAndVerify())) return opened.isIntact();
    const damaged = createChunkSet(descriptor.chunkCount);
    for (const chunk of await opened.findDamaged(digestRanges)) addChunk(damaged, chunk);
    if (!isEmpty(damaged)) await parts.marks.dropDamaged(pack, descriptor, damaged);
    // If the source is intact, the copy went wrong, for example because of a bad page that `findDamaged` has now evicted.
    return isEmpty(damaged) && !hasLostChunks && (await copyAndVerify()) && opened.isIntact();
  };
  const unverified = stepsOf(job).filter((step) => !isVerified(step));
  for (const steps of batchesOf(unverified, ({ count }) => count)) {
    job.check();
    for (const ofPack of Map.groupBy(steps, ({ pack }) => pack).values())
      if (!(await take(ofPack))) hasLostChunks = true;
  }
  if (hasLostChunks) throw lostChunksError(job);
}

function digestRangesOf({ image }: ImageJob): DigestRanges {
  return image.digestRanges ?? (async (ranges) => digestRangesSync(ranges));
}

function ignoreAbsent(error: unknown): undefined {
  if (errorCode(error) !== 'CACHE_CHUNK_ABSENT') throw error;
  return undefined;
}

function* batchesOf<T>(items: Iterable<T>, countChunks: (item: T) => number): Generator<T[]> {
  let batch: T[] = [];
  let chunkCount = 0;
  for (const item of items) {
    batch.push(item);
    chunkCount += countChunks(item);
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
  const digestRanges = digestRangesOf(job);
  const { fd } = file;
  for (const steps of batchesOf(stepsOf(job), ({ count }) => count)) {
    job.check();
    if (!(await hasSteps(job, fd, steps))) return false;
  }
  for (const ranges of batchesOf(zeroRangesOf(job.image, fd), () => 1)) {
    job.check();
    if (!isZero(await digestRanges(ranges))) return false;
  }
  return true;
}

/** Whether the device has the right chunks at the steps' offsets in the file. */
async function hasSteps(job: ImageJob, fd: number, steps: readonly Step[]): Promise<boolean> {
  const matches = async ([descriptor, ofPack]: readonly [PackDescriptor, readonly Step[]]): Promise<boolean> => {
    const ranges = ofPack.flatMap((step) =>
      chunksOfRun(step).map((chunk) => {
        const position = step.offset + bytesBetween(descriptor, step.first, chunk);
        return { fd, position, length: chunkLength(descriptor, chunk) };
      }),
    );
    const chunks = ofPack.flatMap((step) => chunksOfRun(step));
    return findDiffering(descriptor, chunks, await digestRangesOf(job)(ranges)).length === 0;
  };
  return !(await allFinished([...Map.groupBy(steps, ({ descriptor }) => descriptor)].map(matches))).includes(false);
}

/** Yields the ranges between the image's chunks, each at most as large as a chunk. */
function* zeroRangesOf({ runs, imageBytes }: CachedImage, fd: number): Generator<FileRange> {
  let from = 0;
  for (const run of [...runs, undefined]) {
    const to = run?.offset ?? imageBytes;
    for (let position = from; position < to; position += limits.maxChunkBytes)
      yield { fd, position, length: Math.min(limits.maxChunkBytes, to - position) };
    if (run) from = to + bytesOfRun(run.descriptor, run);
  }
}
