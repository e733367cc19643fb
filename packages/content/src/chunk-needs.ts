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
 * Which chunks of which packs the image needs; packs in the manifest's order. Every caller that writes an image must
 * use this function, because only here the manifest is checked against its packs: the chunks add up to exactly the
 * image.
 * @throws ContentError CONTENT_MALFORMED if an extent names a missing chunk, a length is wrong, or the image may not
 * use a pack (see packMisuse), and any error of `descriptorOf`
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
    const problem = misfit(manifest.chunker, pack, extent);
    if (problem !== undefined) {
      throw new ContentError(
        'CONTENT_MALFORMED',
        `extent ${i} of manifest ${manifest.id} does not fit pack ${pack.descriptor.id}: it ${problem}`,
        { details: { manifest: manifest.id, pack: pack.descriptor.id, extent: i } },
      );
    }
    addRun(pack.needed, first, chunkCount);
  }
  return new Map(used.map(({ descriptor, needed }) => [descriptor.id, needed]));
}

/**
 * Describes why this image may not use the pack; undefined if it may. All nodes see the locators of private packs, so a
 * publisher that knows only the locator has not proved that it may use the chunks.
 */
export function packMisuse(manifest: Manifest, descriptor: PackDescriptor): string | undefined {
  const { id, dedupScope } = descriptor;
  if (dedupScope !== manifest.dedupScope && dedupScope !== publicScope) {
    return `manifest ${manifest.id} of ${manifest.dedupScope} uses pack ${id}, which belongs to ${dedupScope}`;
  }
  if (descriptor.secret && !manifest.secrets.has(id)) {
    return `manifest ${manifest.id} uses the private pack ${id} without naming its secret`;
  }
  return undefined;
}

interface UsedPack {
  readonly descriptor: PackDescriptor;
  readonly needed: ChunkSet;
  /** Entry `i`: how many of the chunks before `i` have a length that the manifest's chunker does not produce. */
  readonly oddBefore: Uint16Array;
}

function usePack(manifest: Manifest, pack: PackId, descriptor: PackDescriptor): UsedPack {
  if (descriptor.id !== pack) throw new TypeError(`asked for the descriptor of ${pack}, got that of ${descriptor.id}`);
  const misuse = packMisuse(manifest, descriptor);
  if (misuse !== undefined) {
    throw new ContentError('CONTENT_MALFORMED', misuse, {
      details: { manifest: manifest.id, pack, dedupScope: manifest.dedupScope, packScope: descriptor.dedupScope },
    });
  }
  const oddBefore = new Uint16Array(descriptor.chunkCount + 1);
  for (let chunk = 0; chunk < descriptor.chunkCount; chunk += 1) {
    const length = chunkLength(descriptor, chunk);
    const isOdd = length < manifest.chunker.minBytes || length > manifest.chunker.maxBytes;
    oddBefore[chunk + 1] = (oddBefore[chunk] ?? 0) + Number(isOdd);
  }
  return { descriptor, needed: createChunkSet(descriptor.chunkCount), oddBefore };
}

/** Describes why chunks [first, end) of a pack do not fit an extent; undefined if they fit. */
function misfit(
  chunker: ChunkerSpec,
  { descriptor, oddBefore }: UsedPack,
  extent: { readonly first: number; readonly end: number; readonly bytes: number; readonly isLast: boolean },
): string | undefined {
  const { first, end } = extent;
  if (end > descriptor.chunkCount) return `names chunk ${end - 1} of ${descriptor.chunkCount}`;
  // Only the last chunk of the image may be shorter than the chunker's smallest chunk.
  const mayBeShort = extent.isLast && chunkLength(descriptor, end - 1) <= chunker.maxBytes;
  const checkedEnd = mayBeShort ? end - 1 : end;
  if (oddBefore[checkedEnd] !== oddBefore[first]) return `has chunks of lengths that ${chunker.name} does not make`;
  const bytes = (descriptor.offsets[end] ?? 0) - (descriptor.offsets[first] ?? 0);
  return bytes === extent.bytes ? undefined : `has ${extent.bytes} bytes of chunks that have ${bytes}`;
}
