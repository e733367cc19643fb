import { json } from 'node:stream/consumers';
import type { Finding } from '@quarry/summaries';
import type { GlanceOrigin } from '@quarry/origin';
import { requestOverHttp, unlessAborted, within, type Abortable, type Clock } from '@quarry/runtime';
import * as v from 'valibot';
import type { QuarrySwarm } from '../../cluster/quarry-swarm.ts';
import type { Config } from '../../config/config.ts';
import { withCaCertificates } from '../../node/image-sources.ts';
import { checkLocalStores, compareSites, endpointOf, siteSchema, type Site } from './site-findings.ts';

/** `query` is unvalidated. If it has the seeder's own `glance` URL, the stores do not matter and are left out. */
type ReadSite = (query: unknown, options: Abortable) => Promise<Site>;

/** Glance's stores and the hosts' URLs rarely change. */
const MAX_AGE_MS = 10 * 60_000;
const RETRY_MS = 60_000;
const GLANCE_TIMEOUT_MS = 30_000;
/** Shorter than the time that `quarry status` waits for all health checks. */
const CHECK_TIMEOUT_MS = 1500;
const NOT_FOUND = 404;

/** https://docs.openstack.org/api-ref/image/v2/#list-stores */
const storesSchema = v.object({ stores: v.array(v.object({ id: v.string(), default: v.optional(v.unknown()) })) });

/** Returns a function that describes this seeder's site. However many hosts ask, it rarely queries Glance. */
export function createSiteReader({
  config,
  clock,
  token,
  glance,
}: {
  readonly config: Config;
  readonly clock: Clock;
  readonly token: (() => Promise<string>) | undefined;
  readonly glance: Pick<GlanceOrigin, 'isThrottled'> | undefined;
}): ReadSite {
  const endpoint = endpointOf(config.origin.url);
  const listStores = async ({ signal }: Abortable): Promise<Site['stores']> => {
    if (glance?.isThrottled()) throw new Error('Glance has asked this seeder to wait');
    const headers = token ? { 'x-auth-token': await token() } : {};
    const { caFile } = withCaCertificates(config).origin;
    const { status, body } = await requestOverHttp(`${endpoint}/v2/info/stores`, { headers, caFile, signal });
    if (status !== NOT_FOUND)
      return v.parse(storesSchema, await json(body)).stores.map((one) => ({ id: one.id, isDefault: !!one.default }));
    body.destroy();
    return [];
  };
  let last: { readonly stores: Promise<Site['stores']>; untilMs: number } | undefined;
  return async (ofHost, options) => {
    if (v.is(v.object({ glance: v.literal(endpoint) }), ofHost))
      return { glance: endpoint, stores: [], localStores: [] };
    if (!last || clock.now() > last.untilMs) {
      const query = {
        stores: within(clock, GLANCE_TIMEOUT_MS, undefined, listStores),
        untilMs: clock.now() + MAX_AGE_MS,
      };
      query.stores.catch(() => (query.untilMs = clock.now() + RETRY_MS)); // the callers receive the error
      last = query;
    }
    return {
      glance: endpoint,
      stores: await unlessAborted(last.stores, options),
      localStores: [...config.watch.stores],
    };
  };
}

/** Returns the check that compares this host's Glance API with each seeder's. `readSite` is set on a seeder. */
export function createSiteCheck({
  config,
  clock,
  swarm,
  hostNames,
  readSite,
}: {
  readonly config: Config;
  readonly clock: Clock;
  readonly swarm: Pick<QuarrySwarm, 'members' | 'requestReport'>;
  readonly hostNames: () => ReadonlyMap<string, string>;
  readonly readSite: ReadSite | undefined;
}): (options: Abortable) => Promise<readonly Finding[]> {
  const ownUrl = config.gateway.glance || (config.origin.kind === 'glance' ? config.origin.url : '');
  /** When each seeder was last found to be at this site. A problem is checked every time, so that it clears quickly. */
  const confirmedAtMs = new Map<string, number>();
  return async ({ signal }) => {
    if (ownUrl === '') return [];
    const seeders = swarm
      .members()
      .filter(
        ({ role, peer }) => role === 'seeder' && clock.now() - (confirmedAtMs.get(peer) ?? -Infinity) > MAX_AGE_MS,
      );
    const checks = seeders.map(({ peer }) => async (options: Abortable) => {
      const site = v.parse(
        siteSchema,
        await swarm.requestReport(peer, 'site', { glance: endpointOf(ownUrl) }, options),
      );
      const findings = compareSites(ownUrl, hostNames().get(peer) || peer, site);
      if (findings.length === 0) confirmedAtMs.set(peer, clock.now());
      return findings;
    });
    if (readSite && config.watch.stores.length > 0)
      checks.push(async (options) => checkLocalStores(await readSite({}, options)));
    // Other checks report a seeder or a Glance that does not respond.
    const results = checks.map((check) => within(clock, CHECK_TIMEOUT_MS, signal, check).catch(() => []));
    return (await Promise.all(results)).flat();
  };
}
