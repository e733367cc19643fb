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

/** Maximum number of packs in one question to the catalog. More would block the event loop for too long. */
const BATCH_PACKS = 1024;

export interface RemovedImage {
  /** Number of deleted records. */
  readonly records: number;
  /** Deleted packs. Current readers can still finish reading them. */
  readonly packs: readonly PackId[];
  /** Size of the deleted packs in the cache. */
  readonly bytes: number;
  /** Packs that were kept only because they are pinned. */
  readonly pinnedPacks: readonly PackId[];
}

/**
 * Deletes an image: its records, manifests that no other image has, and packs that nothing else uses. Packs are deleted
 * first: after a crash the records are still there, and the next run continues. `which` selects the records to delete;
 * default: all. An image that is being ingested at the same time and shares packs with this one keeps them.
 *
 * With `keepsPublic`, public packs are only evicted, because instances of a retired base image still have their bytes.
 * So a host keeps those in a base file of Nova, and a seeder keeps their descriptors. `removeUnnamedPacks` ends both.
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
  const going = (await catalog.findRecords(ref, { signal })).filter((record) => which(record));
  const images: ManifestId[] = [];
  const withFiles = keepsPublic ? going.filter(({ dedupScope }) => dedupScope !== publicScope) : going;
  for (const [id, naming] of Map.groupBy(withFiles, ({ manifest }) => manifest))
    if ((await catalog.countRecords(id, { signal })) <= naming.length) images.push(id);
  const unused = new Set(await packsUsedOnlyBy(catalog, going, { signal }));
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

interface UnnamedOptions extends AbortOptions {
  /** Also removes the packs in base files of Nova, and all public descriptors of a seeder. */
  readonly isPurge?: boolean | undefined;
  /** On a seeder: gets the public packs of no image, and selects those whose descriptors go too. Default: none. */
  readonly findObsolete?: ((packs: readonly PackId[]) => Promise<readonly PackId[]>) | undefined;
}

/**
 * Removes packs that belong to no image: of an ingest that failed, of a replaced manifest, or of a retired base image.
 * Packs in use stay, and with them those of an ingest under way. If an image is published or removed meanwhile, the
 * rest stays until the next call.
 */
export async function removeUnnamedPacks(
  {
    cache,
    catalog,
  }: { readonly cache: Pick<PackCache, 'access' | 'evict' | 'inventory'>; readonly catalog: ImageCatalog },
  { isPurge = false, findObsolete, signal }: UnnamedOptions = {},
): Promise<EvictionReport> {
  const packs = Array.from(cache.inventory(), ({ pack }) => pack);
  const unnamed = new Set<PackId>();
  const obsolete = new Set<PackId>();
  let hasChanged = false;
  // A record that is written meanwhile may name these packs, and the ingest releases them right after it.
  const forget = catalog.onChange(() => {
    hasChanged = true;
    unnamed.clear();
    obsolete.clear();
  });
  try {
    const found = await withoutThoseInUse(catalog, packs, { signal });
    if (!hasChanged) for (const pack of found) unnamed.add(pack);
    const report = await cache.evict(0, {
      only: unnamed,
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

/** Returns the packs that these records of the catalog use, and no other record. Ignores unknown manifests. */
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
  return await withoutThoseInUse(catalog, ownUses.keys(), { ...options, ignoredUses: ownUses });
}

/** Filters out the packs that a published manifest uses. Reads one entry of the index for each pack. */
export async function withoutThoseInUse(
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
