// Resolves ranges of a cached image to ranges of the cache's files, and verifies them. No image data passes through the
// calling thread.
import { endOfGap, endOfRun, limits } from '@quarry/content';
import type { ChunkRun, ChunkSet, Manifest, OpenChunks, PackDescriptor, PackId } from '@quarry/content';
import { allFinished, errorCode, type AbortOptions, type FileRange } from '@quarry/runtime';
import { areInRegularFiles } from '@quarry/runtime/linux';
import { dropDamaged, type BlockReaderDeps } from './block-reader.ts';
import { cacheFailure } from './image-error.ts';
import { digestRangesOf, imageRuns, offsetInImage, type WantedRun } from './image-runs.ts';
import type { ImageRange } from './image-steps.ts';
import type { ChunkTest } from './select-chunks.ts';

/** Image data, described as ranges of at most 32 read-only files. */
export interface FileBatch {
  readonly length: number;
  /** Empty for a run of zeros. */
  readonly ranges: readonly FileRange[];
}

/** Disposing of the batch closes its files. */
export interface OpenBatch extends FileBatch, Pick<OpenChunks, 'isIntact'>, AsyncDisposable {}

export interface RangeReaderOptions extends AbortOptions {
  readonly descriptorOf: (pack: PackId) => PackDescriptor | Promise<PackDescriptor>;
  /**
   * Selects the chunks to verify. Default: all, including those that have just arrived, because a chunk that was dropped
   * for a bad block returns to the same place on the disk. A batch is always verified if one of its files is too short.
   */
  readonly isOld?: ChunkTest;
}

/** A pack's chunks are stored in at most two files, so this limits a batch to 32 files. */
const MAX_PACKS = 16;
/** No run is longer than a pack, so a larger batch would not reduce the number of clone operations. */
const MAX_CHUNKS = limits.maxChunksPerPack;

/**
 * Opens the next batch at the start of the ranges: up to 256 MiB of cached data, or a run of zeros of any length. A
 * batch can span several ranges. Returns undefined if the first chunk is absent, or if corrupt or lost chunks were
 * found, in which case they are marked absent. The caller must hold a reference to the packs.
 * @throws ImageError IMAGE_CACHE_FAILED, IMAGE_BAD_MANIFEST; errors from `descriptorOf`; the signal's reason; TypeError
 *   if the cache is not file-backed
 */
export async function openBatch(
  deps: BlockReaderDeps,
  manifest: Manifest,
  ranges: Iterable<ImageRange>,
  options: RangeReaderOptions,
): Promise<OpenBatch | undefined> {
  const runs = await presentStart(deps, imageRuns(manifest, options.descriptorOf, ranges));
  await using files = new AsyncDisposableStack();
  const opened = new Map<PackDescriptor, OpenChunks>();
  const places = new Map<WantedRun, readonly FileRange[]>();
  for (const [descriptor, ofPack] of Map.groupBy(runs, (run) => run.descriptor)) {
    if (!descriptor) continue;
    const open = files.use(await openPack(deps, descriptor, ofPack, options));
    if (!open) return undefined;
    opened.set(descriptor, open);
    for (const [i, run] of ofPack.entries()) places.set(run, clipTo(run, open.ranges[i] ?? []));
  }
  const fileRanges = runs.flatMap((run) => places.get(run) ?? []);
  const isTruncated = !(await areInRegularFiles(fileRanges).catch((cause: unknown) => {
    throw cacheFailure('reading an image', cause, options.signal);
  }));
  const verifying = isTruncated ? { ...options, isOld: () => true } : options;
  const verified = await allFinished(
    [...opened].map(([descriptor, open]) => verify(deps, descriptor, open, verifying)),
  );
  if (verified.includes(false) || runs.length === 0) return undefined;
  const kept = files.move();
  return {
    length: runs.reduce((sum, { wanted }) => sum + wanted.to - wanted.from, 0),
    ranges: fileRanges,
    isIntact: () => opened.values().every((open) => open.isIntact()),
    [Symbol.asyncDispose]: () => kept.disposeAsync(),
  };
}

/**
 * Verifies the cached chunks of the packs that `isOld` selects, marks corrupt ones as absent, and resolves to whether
 * there were none. Fetches nothing. The caller must hold a reference to the packs.
 * @throws the same errors as `openBatch`
 */
export async function verifyCached(
  deps: BlockReaderDeps,
  { packs }: Pick<Manifest, 'packs'>,
  options: RangeReaderOptions,
): Promise<boolean> {
  let isIntact = true;
  for (const pack of packs) {
    const descriptor = await options.descriptorOf(pack);
    for (;;) {
      const runs = runsIn(deps.cache.readable(pack));
      if (runs.length === 0) break;
      await using open = await openPack(deps, descriptor, runs, options);
      if (!open) continue; // the pack has just lost chunks
      if (!(await verify(deps, descriptor, open, options))) isIntact = false;
      break;
    }
  }
  return isIntact;
}

function runsIn(set: ChunkSet | undefined): ChunkRun[] {
  const runs: ChunkRun[] = [];
  for (let end = 0; set && end < set.chunkCount;) {
    const first = endOfGap(set, end, set.chunkCount);
    end = endOfRun(set, first, set.chunkCount);
    if (end > first) runs.push({ first, count: end - first });
  }
  return runs;
}

/**
 * Returns either one run of zeros, or the leading runs up to the first chunk that is absent or does not fit in the
 * batch.
 */
async function presentStart({ cache }: BlockReaderDeps, runs: AsyncIterable<WantedRun>): Promise<WantedRun[]> {
  const start: WantedRun[] = [];
  const present = new Map<PackId, ChunkSet | undefined>();
  let leftChunks = MAX_CHUNKS;
  for await (const run of runs) {
    const { descriptor, first, wanted } = run;
    if (!descriptor) return start.length > 0 ? start : [run];
    if (!present.has(descriptor.id)) present.set(descriptor.id, cache.readable(descriptor.id));
    const set = present.get(descriptor.id);
    if (!set || present.size > MAX_PACKS) break;
    const count = endOfRun(set, first, first + Math.min(run.count, leftChunks)) - first;
    const to = Math.min(wanted.to, offsetInImage(descriptor, run, first + count));
    if (count > 0) start.push({ ...run, count, wanted: { from: wanted.from, to } });
    leftChunks -= count;
    if (count < run.count || leftChunks === 0) break;
  }
  return start;
}

/** Returns undefined if a chunk is no longer present. */
async function openPack(
  { cache }: BlockReaderDeps,
  { id }: PackDescriptor,
  runs: readonly ChunkRun[],
  { signal }: AbortOptions,
): Promise<OpenChunks | undefined> {
  if (!cache.chunkFiles) throw new TypeError('this cache is not file-backed');
  return await cache.chunkFiles.open(id, runs, { signal }).catch((cause: unknown) => {
    if (errorCode(cause) === 'CACHE_CHUNK_ABSENT') return undefined;
    throw cacheFailure('reading an image', cause, signal);
  });
}

/** Verifies the selected chunks. If any are corrupt, marks them as absent and resolves to false. */
async function verify(
  deps: BlockReaderDeps,
  descriptor: PackDescriptor,
  open: OpenChunks,
  { isOld = () => true, signal }: RangeReaderOptions,
): Promise<boolean> {
  const damaged = await open
    .findDamaged(digestRangesOf(deps.compute), (chunk) => isOld(descriptor.id, chunk))
    .catch((cause: unknown) => {
      throw cacheFailure('reading an image', cause, signal);
    });
  if (damaged.length > 0) await dropDamaged(deps, descriptor, damaged, { signal });
  return damaged.length === 0;
}

/** Trims the first and last chunk to the requested range. */
function clipTo({ offset, wanted }: WantedRun, ranges: readonly FileRange[]): FileRange[] {
  let end = offset;
  return ranges.map(({ fd, position, length }) => {
    const start = end;
    end += length;
    const from = Math.max(start, wanted.from);
    return { fd, position: position + from - start, length: Math.min(end, wanted.to) - from };
  });
}
