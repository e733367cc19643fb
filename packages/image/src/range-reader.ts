// From a manifest and the cache to verified ranges of files. No byte of the image passes this thread.
import { findDiffering, hasChunk } from '@quarry/content';
import type { ChunkSet, Manifest, OpenChunks, PackDescriptor, PackId } from '@quarry/content';
import { errorCode, type AbortOptions, type FileRange } from '@quarry/runtime';
import { dropDamaged, type BlockReaderDeps } from './block-reader.ts';
import { digestRangesOf, imageChunks, type ImageChunk } from './image-chunks.ts';
import { cacheFailure } from './image-error.ts';
import type { ImageRange } from './image-steps.ts';
import { imageDefaults } from './options.ts';
import type { ChunkTest } from './select-chunks.ts';

/** Bytes of an image as ranges of read-only files, in at most 16 files. */
export interface FileBatch {
  readonly length: number;
  /** Empty: zeros. */
  readonly ranges: readonly FileRange[];
}

/** The disposal closes the files. */
export interface OpenBatch extends FileBatch, Pick<OpenChunks, 'isIntact'>, AsyncDisposable {}

export interface RangeReaderOptions extends AbortOptions {
  readonly descriptorOf: (pack: PackId) => PackDescriptor | Promise<PackDescriptor>;
  /** The chunks that must be compared with their digests. See `selectOldChunks`. */
  readonly isOld: ChunkTest;
}

/** A pack has its chunks in at most two files. */
const MAX_PACKS = 8;

/**
 * Opens the start of the ranges, as far as the cache has it: about 16 MiB of data, or a run of zeros of any length. It
 * can span several ranges. Undefined if the first chunk is absent, or if it has found damaged or lost chunks, which are
 * absent afterwards. The caller references the packs.
 * @throws ImageError IMAGE_CACHE_FAILED, IMAGE_BAD_MANIFEST; the errors of `descriptorOf`; the signal's reason;
 * TypeError if the cache has no files
 */
export async function openBatch(
  deps: BlockReaderDeps,
  manifest: Manifest,
  ranges: Iterable<ImageRange>,
  options: RangeReaderOptions,
): Promise<OpenBatch | undefined> {
  const chunks = await presentStart(deps, imageChunks(manifest, options.descriptorOf, ranges));
  await using files = new AsyncDisposableStack();
  const opened: OpenChunks[] = [];
  const places = new Map<ImageChunk, FileRange>();
  let isDamaged = false;
  for (const [descriptor, ofPack] of Map.groupBy(chunks, (chunk) => chunk.descriptor)) {
    if (!descriptor) continue;
    const open = files.use(await openPack(deps, descriptor, ofPack, options));
    if (!open) return undefined;
    opened.push(open);
    if (!(await verify(deps, descriptor, { chunks: ofPack, ranges: open.ranges }, options))) isDamaged = true;
    for (const [i, chunk] of ofPack.entries()) places.set(chunk, cutTo(chunk, open.ranges[i] as FileRange));
  }
  if (isDamaged || chunks.length === 0) return undefined;
  const kept = files.move();
  return {
    length: chunks.reduce((sum, { wanted }) => sum + wanted.to - wanted.from, 0),
    ranges: chunks.flatMap((chunk) => places.get(chunk) ?? []),
    isIntact: () => opened.every((open) => open.isIntact()),
    [Symbol.asyncDispose]: () => kept.disposeAsync(),
  };
}

/** One run of zeros, or the chunks before the first one that is absent or does not fit into the batch. */
async function presentStart({ cache }: BlockReaderDeps, chunks: AsyncIterable<ImageChunk>): Promise<ImageChunk[]> {
  const start: ImageChunk[] = [];
  const present = new Map<PackId, ChunkSet | undefined>();
  for await (const next of chunks) {
    if (!next.descriptor) return start.length > 0 ? start : [next];
    const { id } = next.descriptor;
    if (!present.has(id)) present.set(id, cache.readable(id));
    const set = present.get(id);
    if (!set || !hasChunk(set, next.chunk) || present.size > MAX_PACKS) break;
    start.push(next);
    if (start.length === imageDefaults.chunksPerBatch) break;
  }
  return start;
}

/** Undefined if a chunk has become absent. */
async function openPack(
  { cache }: BlockReaderDeps,
  { id }: PackDescriptor,
  chunks: readonly ImageChunk[],
  { signal }: AbortOptions,
): Promise<OpenChunks | undefined> {
  if (!cache.chunkFiles) throw new TypeError('this cache has no files');
  const numbers = chunks.map(({ chunk }) => chunk);
  return await cache.chunkFiles.open(id, numbers, { signal }).catch((cause: unknown) => {
    if (errorCode(cause) === 'CACHE_CHUNK_ABSENT') return undefined;
    throw cacheFailure('an image was read', cause, signal);
  });
}

/** Hashes the old chunks. Resolves to false if some are damaged, and makes these absent. */
async function verify(
  deps: BlockReaderDeps,
  descriptor: PackDescriptor,
  { chunks, ranges }: { readonly chunks: readonly ImageChunk[]; readonly ranges: readonly FileRange[] },
  { isOld, signal }: RangeReaderOptions,
): Promise<boolean> {
  const areOld = chunks.map(({ chunk }) => isOld(descriptor.id, chunk));
  const numbers = chunks.filter((_, i) => areOld[i]).map(({ chunk }) => chunk);
  const digests = await digestRangesOf(deps.compute)(ranges.filter((_, i) => areOld[i])).catch((cause: unknown) => {
    throw cacheFailure('an image was read', cause, signal);
  });
  const damaged = findDiffering(descriptor, numbers, digests);
  if (damaged.length > 0) await dropDamaged(deps, descriptor, damaged, { signal });
  return damaged.length === 0;
}

function cutTo({ offset, wanted }: ImageChunk, { fd, position }: FileRange): FileRange {
  return { fd, position: position + wanted.from - offset, length: wanted.to - wanted.from };
}
