/**
 * Removes the data of deleted public images from packs that other images still use. Two unrelated images can share a
 * single chunk, such as a qcow2 table, which would otherwise keep the whole pack.
 */
import { addPackSets, fullChunkSet, limits, minus, publicScope, usedChunks } from '@quarry/content';
import type { ChunkSet, ImageCatalog, PackCache, PackId } from '@quarry/content';
import type { AbortOptions } from '@quarry/runtime';

interface ChunkDeps {
  readonly cache: Pick<PackCache, 'inventory' | 'eraseChunks'>;
  readonly catalog: Pick<ImageCatalog, 'listRecords' | 'findManifest' | 'onChange'>;
}

/**
 * Reads every manifest in the catalog. Packs that are pinned or part of a Nova base file stay whole. Resolves to
 * the number of bytes removed.
 */
export async function removeOrphanedChunks({ cache, catalog }: ChunkDeps, options: AbortOptions): Promise<number> {
  /** The number of chunks in each pack. */
  const candidates = new Map<PackId, number>();
  for (const { pack, present, dedupScope, presentBytes, cachedBytes } of cache.inventory({ skipsEmpty: true }))
    if (dedupScope === publicScope && cachedBytes === presentBytes) candidates.set(pack, present.chunkCount);
  if (candidates.size === 0) return 0;

  let hasChanged = false;
  const used = new Map<PackId, ChunkSet>();
  using _listener = { [Symbol.dispose]: catalog.onChange((_, records) => (hasChanged ||= records.length > 0)) };
  for (const id of new Set(await Array.fromAsync(catalog.listRecords(options), ({ manifest }) => manifest))) {
    const manifest = await catalog.findManifest(id, options);
    if (!manifest?.packs.some((pack) => candidates.has(pack))) continue;
    const uses = usedChunks(manifest, (pack) => candidates.get(pack) ?? limits.maxChunksPerPack);
    addPackSets(used, new Map(uses?.chunks.entries().filter(([pack]) => candidates.has(pack))));
  }
  let removedBytes = 0;
  // A new record may use any chunk, so the remaining packs are then left for the next call.
  for (const [pack, chunks] of used) {
    if (hasChanged) break;
    removedBytes += await cache.eraseChunks(pack, minus(fullChunkSet(chunks.chunkCount), chunks), options);
  }
  return removedBytes;
}
