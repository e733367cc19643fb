import { publicScope } from '@quarry/content';
import type {
  EvictionReport,
  ImageCatalog,
  ImageRecord,
  ImageRef,
  ManifestId,
  PackId,
  PackCache,
} from '@quarry/content';
import type { AbortOptions } from '@quarry/runtime';

/** Maximum number of packs per catalog query. Larger queries would block the event loop for too long. */
const BATCH_PACKS = 1024;

export interface RemovedImage {
  /** Number of deleted records. */
  readonly records: number;
  /** The deleted packs. Reads that are already in progress can still finish. */
  readonly packs: readonly PackId[];
  /** Cache space that the deleted packs used. */
  readonly bytes: number;
  /** Packs that were kept only because they are pinned. */
  readonly pinnedPacks: readonly PackId[];
}

/**
 * Deletes an image's records, along with the manifests and packs that nothing else uses. Packs are deleted first, so
 * that after a crash the records still exist and the next run can finish the job. `which` selects the records to
 * delete, and defaults to all of them. Packs shared with an image that is being ingested concurrently are preserved.
 *
 * With `keepsPublic`, public packs are evicted rather than discarded, because instances created from a deleted base
 * image still contain the same data. A host then keeps the packs that are part of a Nova base file, and a seeder keeps
 * the descriptors of public packs. `removeOrphanedPacks` can remove both later.
 */
export async function removeImage(
  deps: { readonly cache: Pick<PackCache, 'access' | 'discard' | 'evict'>; readonly catalog: ImageCatalog },
  ref: ImageRef,
  options: {
    readonly which?: ((record: ImageRecord) => boolean) | undefined;
    readonly keepsPublic?: boolean | undefined;
    readonly signal?: AbortSignal | undefined;
  } = {},
): Promise<RemovedImage> {
  const { cache, catalog } = deps;
  const { signal, keepsPublic = false, which = () => true } = options;
  const removedRecords = (await catalog.findRecords(ref, { signal })).filter((record) => which(record));
  const images: ManifestId[] = [];
  const withFiles = keepsPublic
    ? removedRecords.filter(({ dedupScope }) => dedupScope !== publicScope)
    : removedRecords;
  for (const [id, naming] of Map.groupBy(withFiles, ({ manifest }) => manifest))
    if ((await catalog.countRecords(id, { signal })) <= naming.length) images.push(id);
  const unused = new Set(await packsUsedOnlyBy(catalog, removedRecords, { signal }));
  const isUsed = (pack: PackId): boolean => !unused.has(pack);
  const only = new Set(keepsPublic ? publicPacksIn(cache, unused) : []);
  const discarded = await cache.discard(unused.difference(only), { images, isUsed, signal });
  const records = await catalog.removeRecords(ref, { signal, where: which });
  const evicted = only.size > 0 ? await cache.evict(0, { only, keepsPublicDescriptors: true, signal }) : undefined;
  const evictedPacks = [...only].filter((pack) => !cache.access(pack));
  return {
    records,
    packs: [...discarded.removedPacks, ...discarded.referencedPacks, ...evictedPacks],
    bytes: discarded.bytes + (evicted?.evictedBytes ?? 0),
    pinnedPacks: discarded.pinnedPacks,
  };
}

function publicPacksIn(cache: Pick<PackCache, 'access'>, packs: Iterable<PackId>): PackId[] {
  return [...packs].filter((pack) => cache.access(pack)?.kind === 'open');
}

interface OrphanOptions extends AbortOptions {
  /** Also removes packs that are part of Nova's base files and, on a seeder, all public descriptors. */
  readonly isPurge?: boolean | undefined;
  /**
   * On a seeder, receives the orphaned public packs and returns those whose descriptors should be removed too. Default:
   * none.
   */
  readonly findObsolete?: ((packs: readonly PackId[]) => Promise<readonly PackId[]>) | undefined;
}

/**
 * Removes packs that belong to no image, such as those left by a failed ingest, a replaced manifest or a retired base
 * image. Packs that are in use are kept, including those of an ingest in progress. If an image is published or removed
 * in the meantime, the remaining packs are left for the next call.
 */
export async function removeOrphanedPacks(
  {
    cache,
    catalog,
  }: { readonly cache: Pick<PackCache, 'access' | 'evict' | 'inventory'>; readonly catalog: ImageCatalog },
  { isPurge = false, findObsolete, signal }: OrphanOptions = {},
): Promise<EvictionReport> {
  const packs = Array.from(cache.inventory(), ({ pack }) => pack);
  const orphans = new Set<PackId>();
  const obsolete = new Set<PackId>();
  let hasChanged = false;
  // Stop on any catalog change. A new record may refer to these packs, and its ingest stops protecting them as soon as
  // the record is written.
  const forget = catalog.onChange(() => {
    hasChanged = true;
    orphans.clear();
    obsolete.clear();
  });
  try {
    const found = await filterUnusedPacks(catalog, packs, { signal });
    if (!hasChanged) for (const pack of found) orphans.add(pack);
    const report = await cache.evict(0, {
      only: orphans,
      keepsPublicDescriptors: !isPurge,
      includesLinked: isPurge,
      signal,
    });
    const selected = (await findObsolete?.(publicPacksIn(cache, found))) ?? [];
    if (!hasChanged) for (const pack of selected) obsolete.add(pack);
    if (obsolete.size > 0) await cache.evict(0, { only: obsolete, signal });
    return report;
  } finally {
    forget();
  }
}

/** Returns the packs that are used only by the given catalog records. Unknown manifests are ignored. */
export async function packsUsedOnlyBy(
  catalog: Pick<ImageCatalog, 'findManifest' | 'countUses'>,
  records: readonly Pick<ImageRecord, 'manifest'>[],
  options: AbortOptions = {},
): Promise<readonly PackId[]> {
  const ownUses = new Map<PackId, number>();
  for (const record of records) {
    const manifest = await catalog.findManifest(record.manifest, options);
    for (const pack of manifest?.packs ?? []) ownUses.set(pack, (ownUses.get(pack) ?? 0) + 1);
  }
  return await filterUnusedPacks(catalog, ownUses.keys(), { ...options, ignoredUses: ownUses });
}

/** Returns the packs that no published manifest uses. Reads one index entry per pack. */
export async function filterUnusedPacks(
  catalog: Pick<ImageCatalog, 'countUses'>,
  packs: Iterable<PackId>,
  { signal, ignoredUses }: AbortOptions & { readonly ignoredUses?: ReadonlyMap<PackId, number> } = {},
): Promise<readonly PackId[]> {
  const all = [...new Set(packs)];
  const unused: PackId[] = [];
  for (let first = 0; first < all.length; first += BATCH_PACKS) {
    const batch = all.slice(first, first + BATCH_PACKS);
    const uses = await catalog.countUses(batch, { signal });
    unused.push(...batch.filter((pack, i) => (uses[i] ?? 0) <= (ignoredUses?.get(pack) ?? 0)));
  }
  return unused;
}
