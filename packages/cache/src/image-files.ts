// Files of whole images, whose new owner only reads them. A file is begun, filled, finished and linked, in this order.
// The cache writes only to unfinished files, and never uses the name of a file again.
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

/** A file with packs of the cache, which has the size of its image. */
interface FoundFile {
  readonly path: string;
  /**
   * `intact`: finished, and unchanged since. `doubtful`: finished, but it has another time now, or has lost a pack.
   */
  readonly condition: 'filling' | 'intact' | 'doubtful';
}

export function createImageFiles(
  parts: PackCacheParts,
  calls: Calls,
): Required<Pick<PackCache, 'beginImage' | 'linkImage'>> {
  const { lifecycle, sweeper } = parts;
  /** The inodes of the unfinished files that this process has created, by path. It has verified each chunk in them. */
  const ownFiles = new Map<string, string>();

  /** Runs `work` while the packs of the image are known and in use, and no other call works on the image. */
  const run = <T>(image: CachedImage, signal: AbortSignal | undefined, work: (job: ImageJob) => Promise<T>) =>
    calls.run(signal, async () => {
      const directory = image.directory ?? parts.directory.images;
      const prefix = imageFilePrefix(directory, image.name);
      const packs = new Map<PackId, KnownPack>();
      const check = (): void => calls.check(signal);
      try {
        for (const { descriptor } of image.runs) {
          if (packs.has(descriptor.id)) continue;
          // `enter` would make a discarded pack visible again.
          const pack = parts.known.findAny(descriptor.id);
          if (pack) pack.users += 1;
          packs.set(descriptor.id, pack ?? (await lifecycle.enter(descriptor)));
        }
        return await sweeper.lock(prefix, () => work({ image, directory, prefix, packs, check }));
      } catch (error) {
        check();
        // The process that owns the names may be away, which is no fault of the disk.
        if (error instanceof CodedError && !isDiskFull(error)) throw error;
        throw ioError(error, `writing an image file in ${directory}`, { directory });
      } finally {
        for (const pack of packs.values()) lifecycle.leave(pack);
      }
    });
  /** Runs `work` with the unfinished file of the image, which it creates if there is none. */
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
        const newcomers = () => firstPlaces(job).filter((newcomer) => absentPlaces(newcomer) !== undefined);
        if (newcomers().next().done) return;
        await withFillingFile(job, found, async (path) => {
          for (const newcomer of newcomers()) await assignFile(newcomer, path);
        });
      }),
    linkImage: (image, { signal } = {}) =>
      run(image, signal, async (job) => {
        const found = await findFiles(parts, job);
        const finished = await findReusable(job, found);
        if (finished !== undefined) return await giveName(parts, finished);
        return await withFillingFile(job, found, async (path) => {
          await finishFile(parts, job, { path, ownInode: ownFiles.get(path) });
          ownFiles.delete(path);
          return await giveName(parts, path);
        });
      }),
  };
}

/** Returns the files of an image that the cache can use. Drops the packs of one that is missing or has another size. */
async function findFiles(parts: PackCacheParts, { image, prefix, directory }: ImageJob): Promise<FoundFile[]> {
  const found: FoundFile[] = [];
  for (const path of parts.known.sourcePaths()) {
    if (!path.startsWith(prefix)) continue;
    // A file that cannot be examined cannot be linked either.
    const stats = await stat(path, { bigint: true }).catch(() => undefined);
    const packs = parts.known.inFile(path);
    const source = packs[0]?.presence.source;
    if (!stats || !source || Number(stats.size) !== image.imageBytes) {
      for (const pack of packs) await loseSource(parts, pack, path);
    } else if (isFilling(source)) found.push({ path, condition: 'filling' });
    else if ([process.geteuid?.(), (await stat(directory)).uid].includes(Number(stats.uid))) {
      // Linux lets only the owner link a file, and libvirt gives base files to another user.
      const isIntact = source.state === finishedState(fileState(stats), packs.length);
      found.push({ path, condition: isIntact ? 'intact' : 'doubtful' });
    }
  }
  return found;
}

/** Returns a finished file that can get another name. An unfinished file comes first, because chunks arrive in it. */
async function findReusable(job: ImageJob, found: readonly FoundFile[]): Promise<string | undefined> {
  if (found.some(({ condition }) => condition === 'filling')) return undefined;
  // A bad disk changes no time, and an operator who has deleted a damaged file must not get it back.
  for (const { path } of found) if (await hasImageBytes(job, path)) return path;
  return undefined;
}

/** Creates a file that is one hole, and returns its inode. */
async function createFile({ directories, fileNames }: PackCacheParts, job: ImageJob, path: string): Promise<string> {
  await directories.add(job.directory);
  await fileNames.create(path);
  await using file = await open(path, constants.O_WRONLY | constants.O_NOFOLLOW);
  await file.truncate(job.image.imageBytes);
  await syncDirectory(job.directory);
  return await inodeOf(file);
}

async function inodeOf(file: FileHandle): Promise<string> {
  const { dev, ino } = await file.stat({ bigint: true });
  return `${dev}:${ino}`;
}

/** The reserve of the cache protects only its own file system. */
async function checkFreeSpace(parts: PackCacheParts, { image, directory }: ImageJob, path: string): Promise<void> {
  if (await isBesideCache(parts, path)) return;
  const { bavail, bsize } = await statfs(path);
  const freeBytes = bavail * bsize;
  const dataBytes = image.runs.reduce((sum, run) => sum + bytesOfRun(run.descriptor, run), 0);
  const neededBytes = dataBytes - BLOCK_BYTES * (await stat(path)).blocks;
  if (freeBytes >= neededBytes) return;
  const message = `${directory} has ${formatBytes(freeBytes)} free, but the image needs ${formatBytes(neededBytes)}`;
  throw new CacheError('CACHE_DISK_FULL', message, { details: { directory, freeBytes }, canRetry: true });
}

async function isBesideCache({ directory }: PackCacheParts, path: string): Promise<boolean> {
  return (await stat(path)).dev === (await stat(directory.images)).dev;
}

/** A pack of an image. `positions` has the first byte of the image at which each chunk occurs, or NOWHERE. */
interface PlacedPack {
  readonly pack: KnownPack;
  readonly descriptor: PackDescriptor;
  readonly positions: number[];
}

/** Yields one pack at a time, because the positions of all chunks of 1 TiB would take 128 MiB. */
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

/** Present chunks stay where they are. Returns undefined if the pack has a source, or no absent chunk of the image. */
function absentPlaces({ pack: { presence }, positions }: PlacedPack): number[] | undefined {
  if (presence.source) return undefined;
  const places = positions.map((position, chunk) => (hasChunk(presence.present, chunk) ? NOWHERE : position));
  return places.some((position) => position !== NOWHERE) ? places : undefined;
}

/** Makes the file the source of a pack. A write under way ends first, because its chunks go into the pack's own file. */
async function assignFile(placed: PlacedPack, path: string): Promise<void> {
  const resume = await stopWriters(placed.pack);
  const places = absentPlaces(placed);
  if (places) setContent(placed.pack.presence, { source: imageSource(path, placed.descriptor, places) });
  resume();
}

/** Writes what the file lacks, and then ends all writing to it. */
async function finishFile(
  parts: PackCacheParts,
  job: ImageJob,
  { path, ownInode }: { readonly path: string; readonly ownInode: string | undefined },
): Promise<void> {
  const { known, files, batcher } = parts;
  // Two calls that stop the writers of several packs must do so in the same order.
  const packs = known.inFile(path).sort((a, b) => a.number - b.number);
  const countLosses = (): number => packs.reduce((sum, { presence }) => sum + presence.lossCount, 0);
  const lossesBefore = countLosses();
  checkPresent(job);
  if (await isBesideCache(parts, path))
    await parts.freeSpace.reserve(findMissingBytes(job, path), [...job.packs.keys()]);
  // A handle of its own, because the kernel reports a failed write once to each handle, and a flush must see it too.
  await using file = await open(path, 'r+');
  const isVerified = ownInode === (await inodeOf(file));
  // An operator may have moved the directory to a new disk. The open handle then has chunks that this file lacks.
  if (!isVerified) await batcher.sync().then(() => files.forget(path));
  await completeImage(parts, job, { path, file, isVerified });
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

/** Returns a new name of a finished file. Saves the records first, so that no later process writes to the file. */
async function giveName({ known, marks, batcher, fileNames }: PackCacheParts, path: string): Promise<string> {
  for (const pack of known.inFile(path)) marks.noteWritten(pack);
  batcher.noteWritten(0);
  await batcher.sync();
  const name = join(dirname(path), `${randomUUID()}${TAKEN}`);
  await fileNames.link(path, name);
  known.linked.add(path);
  await syncDirectory(dirname(path));
  return name;
}
