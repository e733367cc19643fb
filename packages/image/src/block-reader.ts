// From a manifest and the cache to the bytes of an image in memory. `range-reader.ts` leaves them in their files.
import { addChunk, chunkOffset, createChunkSet, digestOf, findDiffering, hasChunk } from '@quarry/content';
import type { ChunkSet, Manifest, PackDescriptor, PackId, PackCache } from '@quarry/content';
import { errorCode, type AbortOptions, type Logger } from '@quarry/runtime';
import { ImageError, cacheFailure } from './image-error.ts';
import { packsIn } from './image-layout.ts';
import { imageSteps, type ImageRange, type StepPart, type VerifiedStep } from './image-steps.ts';
import type { ChunkTest } from './select-chunks.ts';
import type { Compute } from './threads/compute.ts';

export interface BlockReaderDeps {
  readonly cache: Pick<PackCache, 'present' | 'readable' | 'readChunks' | 'dropChunks' | 'chunkFiles'>;
  readonly logger: Logger;
  /** Threads that hash. Default: the calling thread. */
  readonly compute?: Pick<Compute, 'digests' | 'digestRanges' | 'blocks'> | undefined;
}

export interface BlockReaderOptions extends AbortOptions {
  /** The ranges that will be read. */
  readonly ranges: readonly ImageRange[];
  readonly descriptorOf: (pack: PackId) => PackDescriptor | Promise<PackDescriptor>;
  /** Returns memory for a block of this length. */
  readonly allocate: (length: number) => Uint8Array;
}

/**
 * Resolves to the start of the range, as far as the cache has it: at most 1 MiB of data, or a run of zeros of any
 * length. Undefined if the first chunk is absent. Each chunk was compared with its digest, by this call or on arrival.
 * @throws ImageError IMAGE_CHUNK_BAD if chunks were damaged or lost, which are absent afterwards; IMAGE_CACHE_FAILED,
 * IMAGE_BAD_MANIFEST; the errors of `descriptorOf`; the signal's reason
 */
export type BlockReader = (range: ImageRange) => Promise<VerifiedStep | undefined>;

/**
 * Open a reader for each read: it does not hash chunks again that arrive after this call. The caller references the
 * packs, so the reader goes on after the image was deleted.
 */
export function openBlockReader(deps: BlockReaderDeps, manifest: Manifest, options: BlockReaderOptions): BlockReader {
  const { cache } = deps;
  const { ranges, descriptorOf, allocate, signal } = options;
  const isOld = selectOldChunks(cache, packsIn(manifest, ranges));

  const wasHere = ({ descriptor, firstChunk, count }: StepPart): boolean =>
    chunksFrom(firstChunk, count).some((chunk) => isOld(descriptor.id, chunk));
  const readPart = async (part: StepPart, block: Uint8Array): Promise<void> => {
    const { descriptor, firstChunk, count, at, length } = part;
    const into = block.subarray(at, at + length);
    await cache.readChunks(descriptor.id, firstChunk, count, { into, signal }).catch((cause: unknown) => {
      if (errorCode(cause) !== 'CACHE_CHUNK_ABSENT') throw cacheFailure('an image was read', cause, signal);
      throw badChunks(descriptor, chunksFrom(firstChunk, count), cause);
    });
    if (wasHere(part)) await verify(deps, part, into, { signal });
  };

  return async (range) => {
    const { value: step } = await imageSteps(manifest, descriptorOf, range).next();
    if (!step) throw new TypeError(`image ${manifest.id} has no byte ${range.from}`);
    if (step.parts.length === 0) return clipTo(range, { offset: step.offset, length: step.length, bytes: undefined });
    const parts = presentStart(step.parts, (pack) => cache.readable(pack));
    const last = parts.at(-1);
    if (!last) return undefined;
    const bytes = allocate(last.at + last.length);
    // All reads end before an error is passed on, so that none writes into memory that is used again.
    for (const result of await Promise.allSettled(parts.map((part) => readPart(part, bytes))))
      if (result.status === 'rejected') throw result.reason;
    return clipTo(range, { offset: step.offset, length: bytes.length, bytes });
  };
}

/** The parts before the first absent chunk. */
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

/** Removes the bytes of whole chunks that lie outside of the range. */
function clipTo(range: ImageRange, { offset, length, bytes }: VerifiedStep): VerifiedStep {
  const to = Math.min(range.to, offset + length);
  return { offset: range.from, length: to - range.from, bytes: bytes?.subarray(range.from - offset, to - offset) };
}

/** The numbers of the chunks of a part that differ from their digests. `bytes` are those of the part. */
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

/** Deletes the chunks from the cache that do not match their digests, and throws if there are any. */
async function verify(deps: BlockReaderDeps, part: StepPart, bytes: Uint8Array, options: AbortOptions) {
  const bad = await findBadChunks(deps, part, bytes);
  if (bad.length === 0) return;
  await dropDamaged(deps, part.descriptor, bad, options);
  throw badChunks(part.descriptor, bad);
}

/** Logs damaged chunks, and makes them absent. @throws ImageError IMAGE_CACHE_FAILED */
export async function dropDamaged(
  { cache, logger }: BlockReaderDeps,
  descriptor: PackDescriptor,
  chunks: readonly number[],
  { signal }: AbortOptions,
): Promise<void> {
  logger.warn('chunks in the cache are damaged', { pack: descriptor.id, chunks });
  const dropped = createChunkSet(descriptor.chunkCount);
  for (const chunk of chunks) addChunk(dropped, chunk);
  await cache.dropChunks(descriptor.id, dropped, { signal }).catch((error: unknown) => {
    throw cacheFailure('damaged chunks were deleted', error, signal);
  });
}

/** Selects the chunks that may be in the cache now. All others are compared with their digests when they arrive. */
export function selectOldChunks(cache: Pick<PackCache, 'present'>, packs: readonly PackId[]): ChunkTest {
  const sets = new Map(packs.map((pack) => [pack, cache.present(pack)]));
  return (pack, chunk) => {
    const set = sets.get(pack);
    // A pack that the cache did not list may have been discarded, and can return with its old chunks.
    return set === undefined || hasChunk(set, chunk);
  };
}

function chunksFrom(first: number, count: number): number[] {
  return Array.from({ length: count }, (_, i) => first + i);
}

function badChunks({ id: pack }: PackDescriptor, chunks: readonly number[], cause?: unknown): ImageError {
  const message = `chunk ${chunks[0]} of pack ${pack} is damaged in the cache. Download the image again`;
  return new ImageError('IMAGE_CHUNK_BAD', message, { details: { pack, chunks }, cause, canRetry: true });
}
