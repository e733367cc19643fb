// Maps byte ranges of an image to the packs and chunks that contain them.
import { addRun, chunkNeeds, createChunkSet, endOfRun } from '@quarry/content';
import type { ChunkSet, Manifest, PackDescriptor, PackId, PackCache } from '@quarry/content';
import { ImageError } from './image-error.ts';
import { checkUse, extentAtOffset, imageSteps, type ImageRange, type ImageStep } from './image-steps.ts';

/** Returns the packs that hold the data of the ranges, in order of first use. */
export function packsIn(manifest: Manifest, ranges: readonly ImageRange[]): readonly PackId[] {
  const packs = new Set<PackId>();
  for (const range of ranges) for (const { pack } of extentsIn(manifest, range)) packs.add(pack);
  return [...packs];
}

/**
 * Whether all chunks of a range are present. Descriptors are optional, because they take about 10 MB for a 20 GB image.
 * Without a pack's descriptor, all chunks of each extent that overlaps the range must be present.
 */
export function isAllPresent(
  cache: Pick<PackCache, 'present'>,
  manifest: Manifest,
  range: ImageRange,
  descriptorOf: (pack: PackId) => PackDescriptor | undefined = () => undefined,
): boolean {
  const present = new Map<PackId, ChunkSet | undefined>();
  for (const { pack, offset, firstChunk, count } of extentsIn(manifest, range)) {
    if (!present.has(pack)) present.set(pack, cache.present(pack));
    const offsets = descriptorOf(pack)?.offsets;
    const offsetOf = (chunk: number): number => offset + (offsets?.[chunk] ?? 0) - (offsets?.[firstChunk] ?? 0);
    let first = firstChunk;
    let end = firstChunk + count;
    while (offsets && first < end && offsetOf(first + 1) <= range.from) first += 1;
    while (offsets && first < end && offsetOf(end - 1) >= range.to) end -= 1;
    if (!hasRun(present.get(pack), first, end - first)) return false;
  }
  return true;
}

/** Yields the nonzero extents that overlap a range. `offset` is the extent's position in the image. */
function* extentsIn(manifest: Manifest, { from, to }: ImageRange) {
  const { count, offsets, packs, firstChunks, chunkCounts } = manifest.extents;
  for (let i = extentAtOffset(manifest, from); from < to && i < count && (offsets[i] ?? 0) < to; i += 1) {
    const pack = manifest.packs[packs[i] ?? -1];
    if (pack !== undefined)
      yield { pack, offset: offsets[i] ?? 0, firstChunk: firstChunks[i] ?? 0, count: chunkCounts[i] ?? 0 };
  }
}

/**
 * Returns the chunks that the ranges need from each pack, with the packs in order of first use.
 * @throws ImageError IMAGE_BAD_MANIFEST
 */
export async function rangeNeeds(
  manifest: Manifest,
  descriptorOf: (pack: PackId) => PackDescriptor,
  ranges: readonly ImageRange[],
): Promise<ReadonlyMap<PackId, ChunkSet>> {
  if (ranges.some(({ from, to }) => from === 0 && to === manifest.imageBytes)) {
    try {
      return chunkNeeds(manifest, descriptorOf);
    } catch (cause) {
      const message = `manifest ${manifest.id} does not match its packs`;
      throw new ImageError('IMAGE_BAD_MANIFEST', message, { details: { manifest: manifest.id }, cause });
    }
  }
  for (const pack of packsIn(manifest, ranges)) checkUse(manifest, descriptorOf(pack));
  const needs = new Map<PackId, ChunkSet>();
  for (const range of ranges.filter(({ from, to }) => from < to))
    for await (const step of imageSteps(manifest, descriptorOf, range)) addStepNeeds(needs, step);
  return needs;
}

function addStepNeeds(needs: Map<PackId, ChunkSet>, { parts }: ImageStep): void {
  for (const { descriptor, firstChunk, count } of parts) {
    const set = needs.get(descriptor.id) ?? createChunkSet(descriptor.chunkCount);
    addRun(set, firstChunk, count);
    needs.set(descriptor.id, set);
  }
}

export function hasRun(set: ChunkSet | undefined, first: number, count: number): boolean {
  return count === 0 || (set !== undefined && endOfRun(set, first, first + count) === first + count);
}

/** Returns the image's size excluding long runs of zeros, which is the disk space that it takes as a sparse file. */
export function dataBytesOf({ imageBytes, extents }: Manifest): number {
  let bytes = 0;
  for (let i = 0; i < extents.count; i += 1)
    if (extents.packs[i] !== -1) bytes += (extents.offsets[i + 1] ?? imageBytes) - (extents.offsets[i] ?? 0);
  return bytes;
}
