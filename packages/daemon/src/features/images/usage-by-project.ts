import { asImage, publicScope } from '@quarry/content';
import type { ImageCatalog, PackCache } from '@quarry/content';
import { sumBy } from '@quarry/runtime';
import type { AbortOptions } from '@quarry/runtime';
import type { CacheByProject } from './api.ts';

/** Totals the cache by project. Every pack belongs to one dedup scope, so shared chunks count once, for their owner. */
export async function usageByProject(
  { cache, catalog }: { readonly cache: Pick<PackCache, 'inventory'>; readonly catalog: ImageCatalog },
  options: AbortOptions,
): Promise<CacheByProject> {
  const records = Map.groupBy(await Array.fromAsync(catalog.listRecords(options), asImage), (one) => one.dedupScope);
  const packs = Map.groupBy(cache.inventory({ skipsEmpty: true }), ({ dedupScope }) => dedupScope);
  const projects = Array.from(packs, ([scope, own]) => ({
    project: scope === publicScope ? null : scope.slice('project:'.length),
    images: new Set(records.get(scope)?.map(({ ref }) => ref)).size,
    cachedBytes: sumBy(own, ({ cachedBytes }) => cachedBytes),
    presentBytes: sumBy(own, ({ presentBytes }) => presentBytes),
  }));
  return {
    projects: projects.sort((a, b) => b.cachedBytes - a.cachedBytes || b.presentBytes - a.presentBytes),
    images: sumBy(projects, ({ images }) => images),
    cachedBytes: sumBy(projects, ({ cachedBytes }) => cachedBytes),
    presentBytes: sumBy(projects, ({ presentBytes }) => presentBytes),
  };
}
