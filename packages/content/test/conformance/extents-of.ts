import type { PackId } from '../../src/ids.ts';
import type { Manifest } from '../../src/manifest.ts';

export type Extent =
  | { readonly kind: 'zeros'; readonly offset: number; readonly length: number }
  | {
      readonly kind: 'chunks';
      readonly offset: number;
      readonly length: number;
      readonly pack: PackId;
      readonly firstChunk: number;
      readonly chunkCount: number;
    };

/** Yields the manifest's extents as objects, in image order. */
export function* extentsOf(manifest: Manifest): Generator<Extent> {
  for (let i = 0; i < manifest.extents.count; i += 1) yield extentAt(manifest, i);
}

/** @throws RangeError if there is no extent `index` */
export function extentAt(manifest: Manifest, index: number): Extent {
  const { offsets, packs, firstChunks, chunkCounts } = manifest.extents;
  const [offset, end, packIndex] = [offsets[index], offsets[index + 1], packs[index]];
  if (offset === undefined || end === undefined || packIndex === undefined) throw new RangeError(`no extent ${index}`);
  const length = end - offset;
  const pack = manifest.packs[packIndex];
  if (pack === undefined) return { kind: 'zeros', offset, length };
  return {
    kind: 'chunks',
    offset,
    length,
    pack,
    firstChunk: firstChunks[index] ?? 0,
    chunkCount: chunkCounts[index] ?? 0,
  };
}
