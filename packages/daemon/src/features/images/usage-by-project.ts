import { asImage, publicScope } from '@quarry/content';
import type { ImageCatalog, PackCache } from '@quarry/content';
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
    cachedBytes: sumOf(own, 'cachedBytes'),
    presentBytes: sumOf(own, 'presentBytes'),
  }));
  return {
    projects: projects.sort((a, b) => b.cachedBytes - a.cachedBytes || b.presentBytes - a.presentBytes),
    images: sumOf(projects, 'images'),
    cachedBytes: sumOf(projects, 'cachedBytes'),
    presentBytes: sumOf(projects, 'presentBytes'),
  };
}

function sumOf<Key extends string>(items: readonly Readonly<Record<Key, number>>[], key: Key): number {
  return items.reduce((sum, item) => sum + item[key], 0);
}
