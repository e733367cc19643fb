// Reads an image's data from the cache into memory, following its manifest. See `range-reader.ts` for a variant that
// returns file ranges instead.
import { addChunk, chunkOffset, createChunkSet, digestOf, findDiffering, hasChunk } from '@quarry/content';
import type { ChunkSet, Manifest, PackDescriptor, PackId, PackCache } from '@quarry/content';
import { allFinished, errorCode, type AbortOptions, type Logger } from '@quarry/runtime';
import { ImageError, cacheFailure } from './image-error.ts';
import { packsIn } from './image-layout.ts';
import { imageSteps, type ImageRange, type StepPart, type VerifiedBlock } from './image-steps.ts';
import type { ChunkTest } from './select-chunks.ts';
import type { Compute } from './threads/compute.ts';

export interface BlockReaderDeps {
  readonly cache: Pick<PackCache, 'present' | 'readable' | 'readChunks' | 'dropChunks' | 'chunkFiles'>;
  readonly logger: Logger;
  /** Worker threads for hashing. By default, hashing runs on the calling thread. */
  readonly compute?: Pick<Compute, 'digests' | 'digestRanges' | 'blocks'> | undefined;
}

export interface BlockReaderOptions extends AbortOptions {
  /** The ranges that will be read. */
  readonly ranges: readonly ImageRange[];
  readonly descriptorOf: (pack: PackId) => PackDescriptor | Promise<PackDescriptor>;
  /** Allocates the buffer for a block of this length. */
  readonly allocate: (length: number) => Uint8Array;
}

/**
 * Resolves to the next block at the start of the range: up to 1 MiB of cached data, or a run of zeros of any length.
 * Resolves to undefined if the first chunk is absent. Every chunk has been verified against its digest, either by this
 * call or when it arrived.
 * @throws ImageError IMAGE_CHUNK_BAD if chunks were corrupt or lost (they are marked absent), IMAGE_CACHE_FAILED,
 *   IMAGE_BAD_MANIFEST; errors from `descriptorOf`; the signal's reason
 */
export type BlockReader = (range: ImageRange) => Promise<VerifiedBlock | undefined>;

/**
 * Opens a reader for a single read. The reader skips verification of chunks that arrive after this call, so it must not
 * be reused for later reads. The caller must hold a reference to the packs, which keeps the reader working if the image
 * is deleted.
 */
export function openBlockReader(deps: BlockReaderDeps, manifest: Manifest, options: BlockReaderOptions): BlockReader {
  const { cache } = deps;
  const { ranges, descriptorOf, allocate, signal } = options;
  const isOld = selectOldChunks(cache, packsIn(manifest, ranges));

  const wasCached = ({ descriptor, firstChunk, count }: StepPart): boolean =>
    chunksFrom(firstChunk, count).some((chunk) => isOld(descriptor.id, chunk));
  const readPart = async (part: StepPart, block: Uint8Array): Promise<void> => {
    const { descriptor, firstChunk, count, at, length } = part;
    const into = block.subarray(at, at + length);
    await cache.readChunks(descriptor.id, firstChunk, count, { into, signal }).catch((cause: unknown) => {
      if (errorCode(cause) !== 'CACHE_CHUNK_ABSENT') throw cacheFailure('reading an image', cause, signal);
      throw badChunks(descriptor, chunksFrom(firstChunk, count), cause);
    });
    if (wasCached(part)) await verify(deps, part, into, { signal });
  };

  return async (range) => {
    const { value: step } = await imageSteps(manifest, descriptorOf, range).next();
    if (!step) throw new TypeError(`offset ${range.from} is outside image ${manifest.id}`);
    if (step.parts.length === 0) return clipTo(range, { offset: step.offset, length: step.length, bytes: undefined });
    const parts = presentStart(step.parts, (pack) => cache.readable(pack));
    const last = parts.at(-1);
    if (!last) return undefined;
    const bytes = allocate(last.at + last.length);
    // Wait for all reads before throwing, so that none of them writes into a buffer that has been reused.
    await allFinished(parts.map((part) => readPart(part, bytes)));
    return clipTo(range, { offset: step.offset, length: bytes.length, bytes });
  };
}

/** Returns the leading parts, up to the first absent chunk. */
function presentStart(parts: readonly StepPart[], presentOf: (pack: PackId) => ChunkSet | undefined): StepPart[] {
  const start: StepPart[] = [];
  for (const part of parts) {
    const { descriptor, firstChunk } = part;
    const present = presentOf(descriptor.id);
    let count = 0;
    while (present && count < part.count && hasChunk(present, firstChunk + count)) count += 1;
    const length = chunkOffset(descriptor, firstChunk + count) - chunkOffset(descriptor, firstChunk);
    if (count > 0) start.push({ ...part, count, length });
    if (count < part.count) break;
  }
  return start;
}

/** Trims a block of complete chunks to the requested range. */
function clipTo(range: ImageRange, { offset, length, bytes }: VerifiedBlock): VerifiedBlock {
  const to = Math.min(range.to, offset + length);
  return { offset: range.from, length: to - range.from, bytes: bytes?.subarray(range.from - offset, to - offset) };
}

/** Returns the indexes of the part's chunks that do not match their digests. `bytes` holds the part's data. */
async function findBadChunks(
  { compute }: Pick<BlockReaderDeps, 'compute'>,
  { descriptor, firstChunk, count }: StepPart,
  bytes: Uint8Array,
): Promise<number[]> {
  const numbers = chunksFrom(firstChunk, count);
  const offsetOf = (chunk: number): number => chunkOffset(descriptor, chunk) - chunkOffset(descriptor, firstChunk);
  const chunks = numbers.map((chunk) => bytes.subarray(offsetOf(chunk), offsetOf(chunk + 1)));
  const isShared = bytes.buffer instanceof SharedArrayBuffer;
  const digests = compute && isShared ? await compute.digests(chunks) : Buffer.concat(chunks.map(digestOf));
  return findDiffering(descriptor, numbers, digests);
}

/** Verifies a part's chunks. If any are corrupt, drops them from the cache and throws. */
async function verify(deps: BlockReaderDeps, part: StepPart, bytes: Uint8Array, options: AbortOptions) {
  const bad = await findBadChunks(deps, part, bytes);
  if (bad.length === 0) return;
  await dropDamaged(deps, part.descriptor, bad, options);
  throw badChunks(part.descriptor, bad);
}

/**
 * Logs corrupt chunks and marks them as absent in the cache.
 * @throws ImageError IMAGE_CACHE_FAILED
 */
export async function dropDamaged(
  { cache, logger }: BlockReaderDeps,
  descriptor: PackDescriptor,
  chunks: readonly number[],
  { signal }: AbortOptions,
): Promise<void> {
  logger.warn('found corrupt chunks in the cache', { pack: descriptor.id, chunks });
  const dropped = createChunkSet(descriptor.chunkCount);
  for (const chunk of chunks) addChunk(dropped, chunk);
  await cache.dropChunks(descriptor.id, dropped, { signal }).catch((error: unknown) => {
    throw cacheFailure('deleting corrupt chunks', error, signal);
  });
}

/**
 * Returns a predicate for the chunks that may already be in the cache, and so must be verified when read. All other
 * chunks are verified when they arrive.
 */
export function selectOldChunks(cache: Pick<PackCache, 'present'>, packs: readonly PackId[]): ChunkTest {
  const sets = new Map(packs.map((pack) => [pack, cache.present(pack)]));
  return (pack, chunk) => {
    const set = sets.get(pack);
    // Verify all chunks of a pack that the cache does not list, because it may have been discarded and could be
    // re-added with its old chunks.
    return set === undefined || hasChunk(set, chunk);
  };
}

function chunksFrom(first: number, count: number): number[] {
  return Array.from({ length: count }, (_, i) => first + i);
}

function badChunks({ id: pack }: PackDescriptor, chunks: readonly number[], cause?: unknown): ImageError {
  const message = `chunk ${chunks[0]} of pack ${pack} is corrupt in the cache. Download the image again`;
  return new ImageError('IMAGE_CHUNK_BAD', message, { details: { pack, chunks }, cause, canRetry: true });
}
