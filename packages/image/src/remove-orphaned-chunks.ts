/**
 * Removes the data of deleted public images from packs that other images still use. Two unrelated images can share a
 * single chunk, such as a qcow2 table, which would otherwise keep the whole pack.
 */
import { addPackSets, chunksOf, intersect, isEmpty, minus, plainBytesOf, publicScope } from '@quarry/content';
import { limits, usedChunks, verifyPiece } from '@quarry/content';
import type { ChunkSet, ImageCatalog, PackCache, PackId, VerifiedPiece } from '@quarry/content';
import { errorCode, type AbortOptions } from '@quarry/runtime';

/** The chunks in use are held in memory while their pack is rewritten. A pack with more of them stays whole. */
const MAX_USED_BYTES = 64 * 2 ** 20;

interface ChunkDeps {
  readonly cache: PackCache;
  readonly catalog: Pick<ImageCatalog, 'listRecords' | 'findManifest' | 'onChange'>;
}

/**
 * Reads every manifest in the catalog. Packs that are pinned, in use or part of a Nova base file stay whole. Resolves to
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
  for (const [pack, chunks] of used) if (!hasChanged) removedBytes += await rewrite(cache, pack, chunks, options);
  return removedBytes;
}

/** Discards the pack and adds its used chunks again, because only that erases the others from the disk. */
async function rewrite(cache: PackCache, pack: PackId, used: ChunkSet, options: AbortOptions): Promise<number> {
  const descriptor = await cache.findPack(pack, options);
  const present = cache.present(pack);
  if (!descriptor || !present) return 0;
  const orphans = minus(present, used);
  const kept = intersect(present, used);
  if (isEmpty(orphans) || plainBytesOf(descriptor, kept) > MAX_USED_BYTES) return 0;
  const { chunksPerPiece } = descriptor;
  const pieces: VerifiedPiece[] = [];
  for (const chunk of chunksOf(kept)) {
    try {
      const bytes = await cache.readChunks(pack, chunk, 1, options);
      pieces.push(verifyPiece(descriptor, Math.floor(chunk / chunksPerPiece), 1 << (chunk % chunksPerPiece), bytes));
    } catch (error) {
      // An evicted or corrupt chunk is fetched again when it is needed.
      if (!/^(CACHE_CHUNK_ABSENT|CACHE_PACK_UNKNOWN|CONTENT_DIGEST_MISMATCH)$/.test(errorCode(error) ?? ''))
        throw error;
    }
  }
  const { removedPacks } = await cache.discard([pack], { isUsed: () => true });
  await cache.addPack(descriptor);
  for (const piece of pieces) await cache.writePiece(piece);
  return removedPacks.includes(pack) ? plainBytesOf(descriptor, orphans) : 0;
}
