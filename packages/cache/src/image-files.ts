// Creates full image files and hands them over to a new owner, which only reads them. Each file is created, filled with
// chunks, marked finished, and then hard-linked for the new owner. The cache writes only to unfinished files, and never
// reuses a file name.
import { randomUUID } from 'node:crypto';
import { constants, open, stat, statfs, type FileHandle } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { chunkOffset, hasChunk, NOWHERE } from '@quarry/content';
import type { PackDescriptor, PackId, PackCache, CachedImage } from '@quarry/content';
import { CodedError, fileState, formatBytes, syncDirectory } from '@quarry/runtime';
import type { Calls } from './calls.ts';
import { checkPresent, completeImage, findMissingBytes, hasImageBytes, lostChunksError } from './complete-image.ts';
import type { ImageJob } from './complete-image.ts';
import { ioError, isDiskFull, CacheError } from './errors.ts';
import { loseSource } from './leave-source.ts';
import { bytesOfRun, chunksOfRun, finishedState, imageSource, isFilling } from './pack-source.ts';
import { stopWriters } from './known-pack.ts';
import type { KnownPack } from './known-pack.ts';
import { BLOCK_BYTES, imageFile, imageFilePrefix, TAKEN } from './cache-directory.ts';
import { setContent } from './present-chunks.ts';
import type { PackCacheParts } from './cache-parts.ts';

/** An existing image file that stores cached packs and has the correct size for its image. */
interface FoundFile {
  readonly path: string;
  /**
   * The state of the file:
   * - `filling`: not finished yet.
   * - `intact`: finished, and unchanged since then.
   * - `suspect`: finished, but its mtime has changed or it has lost a pack.
   */
  readonly condition: 'filling' | 'intact' | 'suspect';
}

export function createImageFiles(
  parts: PackCacheParts,
  calls: Calls,
): Required<Pick<PackCache, 'beginImage' | 'linkImage'>> {
  const { lifecycle, sweeper } = parts;
  /** Maps the path of each unfinished file that this process created to its inode. */
  const ownFiles = new Map<string, string>();

  /** Runs `work` under the image's lock, with all of the image's packs added to the cache and marked as in use. */
  const run = <T>(image: CachedImage, signal: AbortSignal | undefined, work: (job: ImageJob) => Promise<T>) =>
    calls.run(signal, async () => {
      const directory = image.directory ?? parts.directory.images;
      const prefix = imageFilePrefix(directory, image.name);
      const packs = new Map<PackId, KnownPack>();
      const check = (): void => calls.check(signal);
      try {
        for (const { descriptor } of image.runs) {
          if (packs.has(descriptor.id)) continue;
          // Avoid `enter` for existing packs, because it would make a discarded pack visible again.
          const pack = parts.known.findAny(descriptor.id);
          if (pack) pack.users += 1;
          packs.set(descriptor.id, pack ?? (await lifecycle.enter(descriptor)));
        }
        return await sweeper.lock(prefix, () => work({ image, directory, prefix, packs, check }));
      } catch (error) {
        check();
        // Rethrow coded errors unchanged, so that an outage of the disk writer is not reported as a disk fault.
        if (error instanceof CodedError && !isDiskFull(error)) throw error;
        throw ioError(error, `writing an image file in ${directory}`, { directory });
      } finally {
        for (const pack of packs.values()) lifecycle.leave(pack);
      }
    });
  /** Runs `work` on the image's unfinished file, creating the file if there is none. */
  const withFillingFile = async <T>(job: ImageJob, found: readonly FoundFile[], work: (path: string) => Promise<T>) => {
    const existing = found.find(({ condition }) => condition === 'filling');
    const path = existing?.path ?? imageFile(job.prefix, randomUUID());
    try {
      if (!existing) ownFiles.set(path, await createFile(parts, job, path));
      await checkFreeSpace(parts, job, path);
      return await work(path);
    } finally {
      await sweeper.removeIfEmpty(path);
      const sources = parts.known.sourcePaths();
      for (const gone of ownFiles.keys()) if (gone.startsWith(job.prefix) && !sources.has(gone)) ownFiles.delete(gone);
    }
  };

  return {
    beginImage: (image, { signal } = {}) =>
      run(image, signal, async (job) => {
        const found = await findFiles(parts, job);
        if (found.some(({ condition }) => condition === 'intact')) return;
        const packsToAssign = () => firstPlaces(job).filter((placedPack) => absentPlaces(placedPack) !== undefined);
        if (packsToAssign().next().done) return;
        await withFillingFile(job, found, async (path) => {
          for (const placedPack of packsToAssign()) await assignFile(placedPack, path);
        });
      }),
    linkImage: (image, { signal } = {}) =>
      run(image, signal, async (job) => {
        const found = await findFiles(parts, job);
        const finished = await findReusable(job, found);
        if (finished !== undefined) return await createLink(parts, finished);
        return await withFillingFile(job, found, async (path) => {
          await finishFile(parts, job, { path, ownInode: ownFiles.get(path) });
          ownFiles.delete(path);
          return await createLink(parts, path);
        });
      }),
  };
}

/** Returns the usable files of an image. If a file is missing or has the wrong size, its packs are marked absent. */
async function findFiles(parts: PackCacheParts, { image, prefix, directory }: ImageJob): Promise<FoundFile[]> {
  const found: FoundFile[] = [];
  for (const path of parts.known.sourcePaths()) {
    if (!path.startsWith(prefix)) continue;
    // If stat fails on a file, linking it would fail too.
    const stats = await stat(path, { bigint: true }).catch(() => undefined);
    const packs = parts.known.inFile(path);
    const source = packs[0]?.presence.source;
    if (!stats || !source || Number(stats.size) !== image.imageBytes) {
      for (const pack of packs) await loseSource(parts, pack, path);
    } else if (isFilling(source)) found.push({ path, condition: 'filling' });
    else if ([process.geteuid?.(), (await stat(directory)).uid].includes(Number(stats.uid))) {
      // Files owned by another user are skipped, because Linux allows only a file's owner to hard-link it. This happens
      // when libvirt changes the owner of a base file.
      const isIntact = source.state === finishedState(fileState(stats), packs.length);
      found.push({ path, condition: isIntact ? 'intact' : 'suspect' });
    }
  }
  return found;
}

/**
 * Returns a finished file that can be linked again. Returns undefined if the image also has an unfinished file, because
 * new chunks are being written there.
 */
async function findReusable(job: ImageJob, found: readonly FoundFile[]): Promise<string | undefined> {
  if (found.some(({ condition }) => condition === 'filling')) return undefined;
  // Always verify the contents: disk corruption does not change the mtime, and an operator who deleted a corrupt file
  // must not get the same file back.
  for (const { path } of found) if (await hasImageBytes(job, path)) return path;
  return undefined;
}

/** Creates an empty sparse file with the size of the image, and returns its inode. */
async function createFile(
  { directories, directoryOperations }: PackCacheParts,
  job: ImageJob,
  path: string,
): Promise<string> {
  await directories.add(job.directory);
  await directoryOperations.create(path);
  await using file = await open(path, constants.O_WRONLY | constants.O_NOFOLLOW);
  await file.truncate(job.image.imageBytes);
  await syncDirectory(job.directory);
  return await inodeOf(file);
}

async function inodeOf(file: FileHandle): Promise<string> {
  const { dev, ino } = await file.stat({ bigint: true });
  return `${dev}:${ino}`;
}

/**
 * Checks that an image file on another file system will fit, because the cache's free-space reserve covers only its own
 * file system.
 */
async function checkFreeSpace(parts: PackCacheParts, { image, directory }: ImageJob, path: string): Promise<void> {
  if (await isOnCacheFileSystem(parts, path)) return;
  const { bavail, bsize } = await statfs(path);
  const freeBytes = bavail * bsize;
  const dataBytes = image.runs.reduce((sum, run) => sum + bytesOfRun(run.descriptor, run), 0);
  const neededBytes = dataBytes - BLOCK_BYTES * (await stat(path)).blocks;
  if (freeBytes >= neededBytes) return;
  const message = `${directory} has ${formatBytes(freeBytes)} free, but the image requires ${formatBytes(neededBytes)}`;
  throw new CacheError('CACHE_DISK_FULL', message, { details: { directory, freeBytes }, canRetry: true });
}

async function isOnCacheFileSystem({ directory }: PackCacheParts, path: string): Promise<boolean> {
  return (await stat(path)).dev === (await stat(directory.images)).dev;
}

/** A pack of an image. `positions` holds the image offset of each chunk's first occurrence, or NOWHERE. */
interface PlacedPack {
  readonly pack: KnownPack;
  readonly descriptor: PackDescriptor;
  readonly positions: number[];
}

/**
 * Yields each pack with the image offsets of its chunks. This is lazy because the offsets for an entire 1 TiB image
 * would take 128 MiB.
 */
function* firstPlaces({ image, packs }: ImageJob): Generator<PlacedPack> {
  for (const runs of Map.groupBy(image.runs, (run) => run.descriptor.id).values()) {
    const { descriptor } = runs[0] as (typeof runs)[number];
    const positions = Array.from({ length: descriptor.chunkCount }, () => NOWHERE);
    for (const run of runs.toReversed()) {
      const shift = run.offset - chunkOffset(descriptor, run.first);
      for (const chunk of chunksOfRun(run)) positions[chunk] = shift + chunkOffset(descriptor, chunk);
    }
    yield { pack: packs.get(descriptor.id) as KnownPack, descriptor, positions };
  }
}

/**
 * Assigns image file offsets to a pack's absent chunks only, because present chunks stay where they are. Returns
 * undefined if the pack already has a source file, or if the image needs none of its absent chunks.
 */
function absentPlaces({ pack: { presence }, positions }: PlacedPack): number[] | undefined {
  if (presence.source) return undefined;
  const places = positions.map((position, chunk) => (hasChunk(presence.present, chunk) ? NOWHERE : position));
  return places.some((position) => position !== NOWHERE) ? places : undefined;
}

/** Makes the image file the pack's source file. Waits for in-flight writes first, because they target the pack file. */
async function assignFile(placed: PlacedPack, path: string): Promise<void> {
  const resume = await stopWriters(placed.pack);
  const places = absentPlaces(placed);
  if (places) setContent(placed.pack.presence, { source: imageSource(path, placed.descriptor, places) });
  resume();
}

/** Copies the remaining chunks into the image file, and then marks it finished so that it is never written again. */
async function finishFile(
  parts: PackCacheParts,
  job: ImageJob,
  { path, ownInode }: { readonly path: string; readonly ownInode: string | undefined },
): Promise<void> {
  const { known, files, batcher } = parts;
  // Stop the packs' writers in a consistent order, so that two concurrent calls cannot deadlock.
  const packs = known.inFile(path).sort((a, b) => a.number - b.number);
  const countLosses = (): number => packs.reduce((sum, { presence }) => sum + presence.lossCount, 0);
  const lossesBefore = countLosses();
  checkPresent(job);
  if (await isOnCacheFileSystem(parts, path))
    await parts.freeSpace.reserve(findMissingBytes(job, path), [...job.packs.keys()]);
  // Use a separate handle, because the kernel reports a writeback error only once per handle and the next flush must
  // see the error too.
  await using file = await open(path, 'r+');
  const isOwnFile = ownInode === (await inodeOf(file));
  // An operator may have moved the directory to a new disk. Close the pooled handle, because it then still refers to
  // the old file, which contains chunks that the new file lacks.
  if (!isOwnFile) await batcher.sync().then(() => files.forget(path));
  await completeImage(parts, job, { path, file, isOwnFile });
  const resumes: (() => void)[] = [];
  try {
    for (const pack of packs) resumes.push(await stopWriters(pack));
    await batcher.sync();
    await file.sync();
    const state = finishedState(fileState(await file.stat({ bigint: true })), packs.length);
    if (countLosses() !== lossesBefore) throw lostChunksError(job);
    for (const { presence } of packs)
      setContent(presence, { source: presence.source && { ...presence.source, state } });
    files.forget(path);
  } finally {
    for (const resume of resumes) resume();
  }
}

/**
 * Creates a new hard link to a finished file and returns its path. The pack entries are persisted first, so that no
 * later process treats the file as unfinished and writes to it.
 */
async function createLink(
  { known, marks, batcher, directoryOperations }: PackCacheParts,
  path: string,
): Promise<string> {
  for (const pack of known.inFile(path)) marks.noteWritten(pack);
  batcher.noteWritten(0);
  await batcher.sync();
  const name = join(dirname(path), `${randomUUID()}${TAKEN}`);
  await directoryOperations.link(path, name);
  known.linked.add(path);
  await syncDirectory(dirname(path));
  return name;
}
