// Finds which packs and chunks a range needs, and where each chunk lies in the image.
import { addRun, chunkNeeds, createChunkSet, hasChunk, NOWHERE } from '@quarry/content';
import type { ChunkSet, Manifest, PackDescriptor, PackId, PackPlaces, PackStore } from '@quarry/content';
import { ImageError } from './image-error.ts';
import { checkUse, extentAtOffset, imageSteps, type ImageRange, type ImageStep } from './image-steps.ts';

/** The packs that a range lies in, in its order. */
export function packsIn(manifest: Manifest, { from, to }: ImageRange): readonly PackId[] {
  if (from === 0 && to === manifest.imageBytes) return manifest.packs;
  const packs = new Set<PackId>();
  const { count, offsets, packs: packIndexes } = manifest.extents;
  for (let extent = extentAtOffset(manifest, from); extent < count && (offsets[extent] ?? 0) < to; extent += 1) {
    const pack = manifest.packs[packIndexes[extent] ?? -1];
    if (pack !== undefined) packs.add(pack);
  }
  return [...packs];
}

/**
 * Whether all chunks of the extents that a range touches are present. Uses no descriptors: those of an image of 20 GB
 * have 10 MB.
 */
export function isAllPresent(store: Pick<PackStore, 'present'>, manifest: Manifest, { from, to }: ImageRange): boolean {
  const { count, offsets, packs, firstChunks, chunkCounts } = manifest.extents;
  const present = new Map<number, ChunkSet | undefined>();
  for (let extent = extentAtOffset(manifest, from); extent < count && (offsets[extent] ?? 0) < to; extent += 1) {
    const index = packs[extent] ?? -1;
    const pack = manifest.packs[index];
    if (pack === undefined) continue;
    if (!present.has(index)) present.set(index, store.present(pack));
    if (!hasRun(present.get(index), firstChunks[extent] ?? 0, chunkCounts[extent] ?? 0)) return false;
  }
  return true;
}

/** Which chunks of which packs make a range. @throws ImageError IMAGE_BAD_MANIFEST */
export async function rangeNeeds(
  manifest: Manifest,
  descriptorOf: (pack: PackId) => PackDescriptor,
  range: ImageRange,
): Promise<ReadonlyMap<PackId, ChunkSet>> {
  if (range.from === 0 && range.to === manifest.imageBytes) {
    try {
      return chunkNeeds(manifest, descriptorOf);
    } catch (cause) {
      const message = `manifest ${manifest.id} does not match its packs`;
      throw new ImageError('IMAGE_BAD_MANIFEST', message, { details: { manifest: manifest.id }, cause });
    }
  }
  const needs = new Map<PackId, ChunkSet>();
  for await (const step of imageSteps(manifest, (pack) => checkUse(manifest, descriptorOf(pack)), range))
    addStepNeeds(needs, step);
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
  for (let chunk = first; chunk < first + count; chunk += 1) if (!set || !hasChunk(set, chunk)) return false;
  return true;
}

/** Bytes of the image that are not in long runs of zeros: what its file takes on a disk. */
export function dataBytesOf({ imageBytes, extents }: Manifest): number {
  let bytes = 0;
  for (let i = 0; i < extents.count; i += 1)
    if (extents.packs[i] !== -1) bytes += (extents.offsets[i + 1] ?? imageBytes) - (extents.offsets[i] ?? 0);
  return bytes;
}

/** The manifest read backwards: for each chunk of each pack, the first byte of the image at which it occurs. */
export function chunkPlaces(
  { extents, packs }: Manifest,
  descriptorOf: (pack: PackId) => PackDescriptor | undefined,
): ReadonlyMap<PackId, PackPlaces> {
  const places = new Map<PackId, { readonly descriptor: PackDescriptor; readonly positions: number[] }>();
  for (let i = 0; i < extents.count; i += 1) {
    const pack = packs[extents.packs[i] ?? -1];
    const descriptor = pack && descriptorOf(pack);
    if (!descriptor) continue;
    const positions = places.get(pack)?.positions ?? Array.from({ length: descriptor.chunkCount }, () => NOWHERE);
    places.set(pack, { descriptor, positions });
    const first = extents.firstChunks[i] ?? 0;
    const start = (extents.offsets[i] ?? 0) - (descriptor.offsets[first] ?? 0);
    for (let chunk = first; chunk < first + (extents.chunkCounts[i] ?? 0); chunk += 1)
      if (positions[chunk] === NOWHERE) positions[chunk] = start + (descriptor.offsets[chunk] ?? 0);
  }
  return places;
}
