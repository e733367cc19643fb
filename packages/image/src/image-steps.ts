import { chunkLength, packMisuse } from '@quarry/content';
import type { Manifest, PackDescriptor, PackId, PackCache } from '@quarry/content';
import type { AbortOptions } from '@quarry/runtime';
import { ImageError, cacheFailure } from './image-error.ts';
import { imageDefaults } from './options.ts';

/** Bytes [from, to) of an image. */
export interface ImageRange {
  readonly from: number;
  readonly to: number;
}

/**
 * Returns the range of `length` bytes starting at `offset`, which by default is the entire image.
 * @throws ImageError IMAGE_BAD_RANGE
 */
export function rangeOf(
  imageBytes: number,
  options: { readonly offset?: number | undefined; readonly length?: number | undefined } = {},
): ImageRange {
  const { offset = 0, length = imageBytes - offset } = options;
  const to = offset + length;
  if (Number.isSafeInteger(offset) && Number.isSafeInteger(length) && offset >= 0 && length >= 0 && to <= imageBytes) {
    return { from: offset, to };
  }
  const message = `a range of ${length} bytes at offset ${offset} is invalid for an image of ${imageBytes} bytes`;
  throw new ImageError('IMAGE_BAD_RANGE', message, { details: { offset, length, imageBytes } });
}

/**
 * A section of an image that is read in one operation. It is either a run of zeros of any length, or chunks that are
 * adjacent in the image and may come from several packs.
 */
export interface ImageStep {
  readonly offset: number;
  readonly length: number;
  /** Empty for a run of zeros. */
  readonly parts: readonly StepPart[];
}

/** The verified data of an `ImageStep`. `bytes` is undefined for a run of zeros. */
export interface VerifiedBlock extends Omit<ImageStep, 'parts'> {
  readonly bytes: Uint8Array | undefined;
}

/** Consecutive chunks of one pack. */
export interface StepPart {
  readonly descriptor: PackDescriptor;
  readonly firstChunk: number;
  readonly count: number;
  /** The part's byte offset within its step. */
  readonly at: number;
  readonly length: number;
}

/**
 * Divides a range of an image into steps of at most `stepBytes` of data, but at least one chunk. The steps run from the
 * chunk that contains byte `from` to the chunk that contains byte `to - 1`. Also validates the manifest against its
 * packs.
 * @throws ImageError IMAGE_BAD_MANIFEST; errors from `descriptorOf`
 */
export async function* imageSteps(
  manifest: Manifest,
  descriptorOf: (pack: PackId) => PackDescriptor | Promise<PackDescriptor>,
  { from, to }: ImageRange = rangeOf(manifest.imageBytes),
): AsyncGenerator<ImageStep, void, undefined> {
  const { offsets, packs, firstChunks, chunkCounts } = manifest.extents;
  let parts: StepPart[] = [];
  let start = 0;
  let length = 0;
  const takeStep = (): ImageStep => {
    const step = { offset: start, length, parts };
    parts = [];
    length = 0;
    return step;
  };
  for (let extent = extentAtOffset(manifest, from); extent < manifest.extents.count; extent += 1) {
    const offset = offsets[extent] ?? 0;
    const end = offsets[extent + 1] ?? 0;
    if (offset >= to) break;
    const pack = manifest.packs[packs[extent] ?? -1];
    if (pack === undefined) {
      if (length > 0) yield takeStep();
      yield { offset, length: end - offset, parts: [] };
      continue;
    }
    const descriptor = await descriptorOf(pack);
    const first = firstChunks[extent] ?? 0;
    const count = chunkCounts[extent] ?? 0;
    checkExtent(manifest, descriptor, { index: extent, first, count, length: end - offset });
    let at = offset;
    for (let chunk = first; chunk < first + count && at < to; chunk += 1) {
      const bytes = chunkLength(descriptor, chunk);
      if (at + bytes > from) {
        // End steps on piece boundaries, so that a piece read from the origin can be cached with a single write.
        const together = chunk % descriptor.chunksPerPiece === 0 ? pieceBytes(descriptor, chunk, first + count) : bytes;
        if (length > 0 && length + together > imageDefaults.stepBytes) yield takeStep();
        if (length === 0) start = at;
        addToParts(parts, { descriptor, firstChunk: chunk, count: 1, at: length, length: bytes });
        length += bytes;
      }
      at += bytes;
    }
  }
  if (length > 0) yield takeStep();
}

/** Returns the size of the piece that starts at `chunk`, counting only chunks before `end`. */
function pieceBytes({ chunkCount, chunksPerPiece, offsets }: PackDescriptor, chunk: number, end: number): number {
  return (offsets[Math.min(chunk + chunksPerPiece, end, chunkCount)] ?? 0) - (offsets[chunk] ?? 0);
}

/** Appends a one-chunk part, merging it into the last part if the two are consecutive in the same pack. */
function addToParts(parts: StepPart[], part: StepPart): void {
  const last = parts.at(-1);
  if (last && last.descriptor === part.descriptor && last.firstChunk + last.count === part.firstChunk) {
    parts[parts.length - 1] = { ...last, count: last.count + 1, length: last.length + part.length };
  } else parts.push(part);
}

/**
 * Returns the index of the extent that contains byte `offset`, or the extent count if `offset` is the end of the image.
 */
export function extentAtOffset(manifest: Manifest, offset: number): number {
  const { offsets, count } = manifest.extents;
  let low = 0;
  let high = count;
  while (low < high) {
    const middle = (low + high) >> 1;
    if ((offsets[middle + 1] ?? 0) <= offset) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** @throws ImageError IMAGE_BAD_MANIFEST if an extent's chunks do not add up to its length */
export function checkExtent(
  manifest: Manifest,
  descriptor: PackDescriptor,
  extent: { readonly index: number; readonly first: number; readonly count: number; readonly length: number },
): void {
  const { first, count, length } = extent;
  const bytes = (descriptor.offsets[first + count] ?? -1) - (descriptor.offsets[first] ?? 0);
  if (bytes === length) return;
  const message = `extent ${extent.index} of manifest ${manifest.id} does not match pack ${descriptor.id}: the ${count} chunks starting at chunk ${first} do not add up to ${length} bytes`;
  throw new ImageError('IMAGE_BAD_MANIFEST', message, {
    details: { manifest: manifest.id, pack: descriptor.id, extent: extent.index },
  });
}

/**
 * Returns a function that loads descriptors from the pack cache, and keeps the most recently used ones in memory.
 * @throws ImageError IMAGE_UNKNOWN_LAYOUT if the cache does not know the pack, or any error of `checkUse`
 */
export function createDescriptorCache(
  deps: { readonly cache: Pick<PackCache, 'findPack'> },
  manifest: Manifest,
  options: AbortOptions = {},
): (pack: PackId) => Promise<PackDescriptor> {
  const { signal } = options;
  const kept = new Map<PackId, PackDescriptor>();
  const load = async (pack: PackId): Promise<PackDescriptor> => {
    const descriptor = await deps.cache.findPack(pack, { signal }).catch((error: unknown) => {
      throw cacheFailure('looking up a pack', error, signal);
    });
    const details = { manifest: manifest.id, pack };
    if (!descriptor) {
      const message = `the cache does not have pack ${pack} of manifest ${manifest.id}. Download the image first`;
      throw new ImageError('IMAGE_UNKNOWN_LAYOUT', message, { details });
    }
    return checkUse(manifest, descriptor);
  };
  return async (pack) => {
    const descriptor = kept.get(pack) ?? (await load(pack));
    kept.delete(pack);
    kept.set(pack, descriptor);
    const [oldest] = kept.keys();
    if (kept.size > imageDefaults.maxDescriptorsInMemory && oldest !== undefined) kept.delete(oldest);
    return descriptor;
  };
}

/**
 * Returns the descriptor after checking that the image is allowed to use the pack.
 * @throws ImageError IMAGE_BAD_MANIFEST if it is not
 */
export function checkUse(manifest: Manifest, descriptor: PackDescriptor): PackDescriptor {
  const misuse = packMisuse(manifest, descriptor);
  if (misuse === undefined) return descriptor;
  throw new ImageError('IMAGE_BAD_MANIFEST', misuse, { details: { manifest: manifest.id, pack: descriptor.id } });
}
