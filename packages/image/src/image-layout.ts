// Finds which packs and chunks a range needs, and where each chunk lies in the image.
import { addRun, chunkNeeds, createChunkSet, endOfRun } from '@quarry/content';
import type { ChunkSet, Manifest, PackDescriptor, PackId, PackCache } from '@quarry/content';
import { ImageError } from './image-error.ts';
import { checkUse, extentAtOffset, imageSteps, type ImageRange, type ImageStep } from './image-steps.ts';

/** The packs that the ranges lie in, in their order. */
export function packsIn(manifest: Manifest, ranges: readonly ImageRange[]): readonly PackId[] {
  const packs = new Set<PackId>();
  for (const range of ranges) for (const { pack } of extentsIn(manifest, range)) packs.add(pack);
  return [...packs];
}

/**
 * Whether all chunks of a range are present. Descriptors are optional, because those of an image of 20 GB have 10 MB.
 * Without one, all chunks count of each extent that the range touches.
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

/** The extents with data that a range touches. `offset` is the start of the extent in the image. */
function* extentsIn(manifest: Manifest, { from, to }: ImageRange) {
  const { count, offsets, packs, firstChunks, chunkCounts } = manifest.extents;
  for (let i = extentAtOffset(manifest, from); from < to && i < count && (offsets[i] ?? 0) < to; i += 1) {
    const pack = manifest.packs[packs[i] ?? -1];
    if (pack !== undefined)
      yield { pack, offset: offsets[i] ?? 0, firstChunk: firstChunks[i] ?? 0, count: chunkCounts[i] ?? 0 };
  }
}

/** Which chunks of which packs make the ranges. Packs are in their order. @throws ImageError IMAGE_BAD_MANIFEST */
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

/** Bytes of the image that are not in long runs of zeros: what its file takes on a disk. */
export function dataBytesOf({ imageBytes, extents }: Manifest): number {
  let bytes = 0;
  for (let i = 0; i < extents.count; i += 1)
    if (extents.packs[i] !== -1) bytes += (extents.offsets[i + 1] ?? imageBytes) - (extents.offsets[i] ?? 0);
  return bytes;
}
