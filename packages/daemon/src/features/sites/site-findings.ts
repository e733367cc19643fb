import type { Finding } from '@quarry/summaries';
import * as v from 'valibot';

const name = v.pipe(v.string(), v.maxLength(1000));

/** A seeder's view of its site. It is also sent to other hosts, as the report `site`. */
export const siteSchema = v.object({
  /** See `endpointOf`. */
  glance: name,
  /** The stores of that Glance API. Empty if it is not configured for multiple stores. */
  stores: v.array(v.object({ id: name, isDefault: v.boolean() })),
  /** The seeder's `watch.stores`. */
  localStores: v.array(name),
});
export type Site = v.InferOutput<typeof siteSchema>;

const GUIDE = 'docs/edge-sites.md';

/** Reduces a Glance URL to the part that identifies the API. */
export function endpointOf(url: string): string {
  const parsed = URL.parse(url);
  return parsed ? `${parsed.origin}${parsed.pathname.replace(/(\/v2[.\d]*)?\/*$/, '')}` : '';
}

/** The stores that may be at another site: those that `watch.stores` omits, or else all but the default. */
function otherStoresOf({ stores, localStores }: Site): string[] {
  const others = stores.filter(({ id, isDefault }) =>
    localStores.length > 0 ? !localStores.includes(id) : !isDefault,
  );
  return others.map(({ id }) => id);
}

/**
 * Each site has its own Glance API, because an API uploads to its default store. A node has no token with which to ask
 * for that store, so another URL counts as another site unless the seeder knows that all stores are local.
 */
export function compareSites(ownUrl: string, seeder: string, site: Site): Finding[] {
  const glance = endpointOf(ownUrl);
  if (glance === site.glance || otherStoresOf(site).length === 0) return [];
  const stores = site.stores.map(({ id }) => id).join(', ');
  return [
    {
      check: 'sites',
      level: 'warning',
      message: `this cluster seems to span sites, so whole images may cross the link between them: Glance has several stores (${stores}), and this host uses its API at ${glance}, but the seeder ${seeder} uses ${site.glance}`,
      advice: `Run one cluster per site (${GUIDE}). If the hosts are at one site, give them the same Glance URL, or list all stores in watch.stores on the seeders.`,
    },
  ];
}

/** Checks a seeder's `watch.stores` against the stores of its Glance API. */
export function checkLocalStores(site: Site): Finding[] {
  const { stores, localStores } = site;
  const own = stores.find(({ isDefault }) => isDefault)?.id;
  if (own === undefined || localStores.length === 0 || localStores.includes(own)) return [];
  return [
    {
      check: 'sites',
      level: 'warning',
      message: `watch.stores does not include ${own}, the default store of the Glance API at ${site.glance}, so this seeder does not read its new images in advance`,
      advice: `Add "${own}" to watch.stores, or set origin.url to this site's Glance API, and restart the seeder.`,
    },
  ];
}
