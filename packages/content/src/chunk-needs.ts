import { addRun, createChunkSet } from './chunk-set.ts';
import type { ChunkSet } from './chunk-set.ts';
import { ContentError } from './limits.ts';
import type { ChunkerSpec } from './chunker.ts';
import { publicScope } from './ids.ts';
import type { PackId } from './ids.ts';
import type { Manifest } from './manifest.ts';
import { chunkLength } from './pack-descriptor.ts';
import type { PackDescriptor } from './pack-descriptor.ts';
import { ZEROS } from './extents.ts';

/**
 * Returns the chunks that the image needs from each pack, with the packs in manifest order. Also checks that the chunks
 * add up to exactly the image. No other function validates a manifest against its packs, so every caller that writes an
 * image must call this one.
 * @throws ContentError CONTENT_MALFORMED if an extent refers to a nonexistent chunk, a length is invalid, or the image
 *   is not allowed to use a pack (see `packMisuse`). Errors from `descriptorOf` are propagated.
 */
export function chunkNeeds(manifest: Manifest, descriptorOf: (pack: PackId) => PackDescriptor): Map<PackId, ChunkSet> {
  const used = manifest.packs.map((pack) => usePack(manifest, pack, descriptorOf(pack)));
  const { count, offsets, packs, firstChunks, chunkCounts } = manifest.extents;
  for (let i = 0; i < count; i += 1) {
    const pack = used[packs[i] ?? ZEROS];
    if (pack === undefined) continue;
    const first = firstChunks[i] ?? 0;
    const chunkCount = chunkCounts[i] ?? 0;
    const end = offsets[i + 1] ?? 0;
    const extent = {
      first,
      end: first + chunkCount,
      bytes: end - (offsets[i] ?? 0),
      isLast: end === manifest.imageBytes,
    };
    const problem = extentMismatch(manifest.chunker, pack, extent);
    if (problem !== undefined) {
      throw new ContentError(
        'CONTENT_MALFORMED',
        `extent ${i} of manifest ${manifest.id} does not match pack ${pack.descriptor.id}: the extent ${problem}`,
        { details: { manifest: manifest.id, pack: pack.descriptor.id, extent: i } },
      );
    }
    addRun(pack.needed, first, chunkCount);
  }
  return new Map(used.map(({ descriptor, needed }) => [descriptor.id, needed]));
}

/**
 * Returns the reason why the image is not allowed to use the pack, or undefined if it is allowed. Any node can see the
 * ID of a private pack, so the manifest must also contain the pack's secret to prove that its publisher has access to
 * the chunks.
 */
export function packMisuse(manifest: Manifest, descriptor: PackDescriptor): string | undefined {
  const { id, dedupScope } = descriptor;
  const { privateBase } = manifest;
  const allowedScope = privateBase?.packs.has(id) ? privateBase.key.dedupScope : manifest.dedupScope;
  if (dedupScope !== allowedScope && dedupScope !== publicScope) {
    return `manifest ${manifest.id} of ${manifest.dedupScope} uses pack ${id}, which belongs to ${dedupScope}`;
  }
  if (descriptor.secret && !manifest.secrets.has(id)) {
    return `manifest ${manifest.id} uses private pack ${id} but does not contain its secret`;
  }
  return undefined;
}

interface UsedPack {
  readonly descriptor: PackDescriptor;
  readonly needed: ChunkSet;
  /** Prefix sums: entry `i` counts the chunks before chunk `i` whose length the manifest's chunker cannot produce. */
  readonly irregularBefore: Uint16Array;
}

function usePack(manifest: Manifest, pack: PackId, descriptor: PackDescriptor): UsedPack {
  if (descriptor.id !== pack)
    throw new TypeError(`requested the descriptor of pack ${pack}, but received that of pack ${descriptor.id}`);
  const misuse = packMisuse(manifest, descriptor);
  if (misuse !== undefined) {
    throw new ContentError('CONTENT_MALFORMED', misuse, {
      details: { manifest: manifest.id, pack, dedupScope: manifest.dedupScope, packScope: descriptor.dedupScope },
    });
  }
  const irregularBefore = new Uint16Array(descriptor.chunkCount + 1);
  for (let chunk = 0; chunk < descriptor.chunkCount; chunk += 1) {
    const length = chunkLength(descriptor, chunk);
    const isIrregular = length < manifest.chunker.minBytes || length > manifest.chunker.maxBytes;
    irregularBefore[chunk + 1] = (irregularBefore[chunk] ?? 0) + Number(isIrregular);
  }
  return { descriptor, needed: createChunkSet(descriptor.chunkCount), irregularBefore };
}

/** Returns the reason why chunks [first, end) of a pack do not match an extent, or undefined if they match. */
function extentMismatch(
  chunker: ChunkerSpec,
  { descriptor, irregularBefore }: UsedPack,
  extent: { readonly first: number; readonly end: number; readonly bytes: number; readonly isLast: boolean },
): string | undefined {
  const { first, end } = extent;
  if (end > descriptor.chunkCount)
    return `refers to chunk ${end - 1}, but the pack has only ${descriptor.chunkCount} chunks`;
  // Only the last chunk of the image can be shorter than the chunker's minimum chunk size.
  const mayBeShort = extent.isLast && chunkLength(descriptor, end - 1) <= chunker.maxBytes;
  const checkedEnd = mayBeShort ? end - 1 : end;
  if (irregularBefore[checkedEnd] !== irregularBefore[first])
    return `contains chunks with lengths that ${chunker.name} cannot produce`;
  const bytes = (descriptor.offsets[end] ?? 0) - (descriptor.offsets[first] ?? 0);
  return bytes === extent.bytes ? undefined : `is ${extent.bytes} bytes long, but its chunks add up to ${bytes}`;
}
