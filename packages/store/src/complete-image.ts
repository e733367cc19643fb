// The bytes of an image file: writes those that did not arrive in it, and compares a file with its image.
import { open } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import { addChunk, createChunkSet, isZero, limits } from '@quarry/content';
import type { CommonRange, ImageRun, PackId, StoredImage } from '@quarry/content';
import { allocateBlock } from '@quarry/runtime';
import { StoreError } from './errors.ts';
import { readFully, writeFully } from './handle-pool.ts';
import { findDamaged, readChecked } from './pack-reader.ts';
import { bytesBetween, bytesOfRun, placesOf, splitAtPieces } from './pack-source.ts';
import type { Place } from './pack-source.ts';
import type { KnownPack } from './known-pack.ts';
import { firstAbsent } from './present-chunks.ts';
import { packFile } from './store-directory.ts';
import type { PackStoreParts } from './store-parts.ts';

/** A call that works on the file of an image. */
export interface ImageJob {
  readonly image: StoredImage;
  readonly directory: string;
  /** The start of the paths of all files of the image in that directory. */
  readonly prefix: string;
  /** All packs of the image. The call is registered as their user. */
  readonly packs: ReadonlyMap<PackId, KnownPack>;
  /** Throws if the call must stop. */
  readonly check: () => void;
}

/** Chunks of an image that lie together in the store, and have at most the size of a piece. */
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

function isInPlace({ place, offset }: Step, path: string): boolean {
  return place.source?.path === path && place.position === offset;
}

/** Returns how many bytes must be copied into the file. */
export function findMissingBytes(job: ImageJob, path: string): number {
  let bytes = 0;
  for (const step of stepsOf(job)) {
    if (!isInPlace(step, path)) bytes += bytesOfRun(step.descriptor, step);
  }
  return bytes;
}

/** @throws StoreError STORE_CHUNK_ABSENT */
export function checkPresent(job: ImageJob): void {
  for (const run of job.image.runs) {
    const { presence } = job.packs.get(run.descriptor.id) as KnownPack;
    if (firstAbsent(presence, run) !== undefined) throw lostChunksError(job);
  }
}

export function lostChunksError({ image: { name } }: ImageJob): StoreError {
  const message = `chunks of image ${name} are missing in the store, or were damaged. Download them again`;
  return new StoreError('STORE_CHUNK_ABSENT', message, { details: { image: name }, canRetry: true });
}

/**
 * Copies the chunks that lie elsewhere into the file, and compares each with its digest. Unless `isVerified`, also
 * compares the chunks that arrived in the file. Goes on after a damaged chunk, so that one call finds all of them.
 * @throws StoreError STORE_CHUNK_ABSENT if a chunk that it reads is absent or damaged. It is absent afterwards
 */
export async function completeImage(
  { reader, marks, directory }: Pick<PackStoreParts, 'reader' | 'marks' | 'directory'>,
  job: ImageJob,
  { path, file, isVerified }: { readonly path: string; readonly file: FileHandle; readonly isVerified: boolean },
): Promise<void> {
  const buffer = allocateBlock(limits.maxPieceBytes);
  const copied = new Map<string, CommonRange[]>();
  let hasLostChunks = false;
  for (const step of stepsOf(job)) {
    const { pack, descriptor, place, offset } = step;
    if (isVerified && isInPlace(step, path)) continue;
    job.check();
    const bytes = buffer.subarray(0, bytesOfRun(descriptor, step));
    const damaged = await readChecked(reader, pack, descriptor, step, bytes);
    if (damaged.length > 0) {
      const chunks = createChunkSet(descriptor.chunkCount);
      for (const chunk of damaged) addChunk(chunks, chunk);
      await marks.drop(pack, descriptor, chunks);
      hasLostChunks = true;
    }
    if (hasLostChunks || isInPlace(step, path)) continue;
    await writeFully(file, bytes, offset);
    const from = place.source?.path ?? packFile(directory.packs, pack.id);
    if (!copied.has(from)) copied.set(from, []);
    addRange(copied.get(from) as CommonRange[], { from: place.position, to: offset, bytes: bytes.length });
  }
  if (hasLostChunks) throw lostChunksError(job);
  for (const [from, ranges] of copied) await share(job.image, from, file, ranges);
}

/** Extends the last range if the new one continues it in both files. */
function addRange(ranges: CommonRange[], range: CommonRange): void {
  const last = ranges.at(-1);
  if (last && last.from + last.bytes === range.from && last.to + last.bytes === range.to)
    ranges[ranges.length - 1] = { ...last, bytes: last.bytes + range.bytes };
  else ranges.push(range);
}

/** Frees the blocks of the copies, if the file system can let two files share them. */
async function share(image: StoredImage, from: string, to: FileHandle, ranges: readonly CommonRange[]): Promise<void> {
  if (!image.shareBlocks) return;
  await using original = await open(from).catch(() => undefined); // if it is gone, the copy is the only one
  if (original) await image.shareBlocks(original.fd, to.fd, ranges);
}

/** Whether a file of the right size has exactly the bytes of the image. Reads all of it, also the zeros. */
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
