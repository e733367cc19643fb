import { explainFetch, listFetches } from '@quarry/daemon';
import type { Abortable } from '@quarry/runtime';
import type { RunStats, HostSources, RunContext } from '../download-method.ts';
import type { LoadTestCluster } from './storm-topology.ts';

/** How a host downloads an image: through the gateway as Nova does, or to a file with `quarry fetch`. */
export type Via = 'gateway' | 'file';

const EXPLAINED_HOSTS = 3;

/**
 * Queries the daemons for their downloads since `startMs` (Unix time), and reports where the data came from and why the
 * slowest hosts were slow. The slowest host gets a full explanation, as from `quarry explain`. Hosts that are down at
 * the end report nothing.
 */
export async function collectStats(
  { storm, network, glance, images }: Pick<RunContext, 'storm' | 'network' | 'glance' | 'images'>,
  { nodes }: Pick<LoadTestCluster, 'nodes'>,
  startMs: number,
  options: Abortable,
  via: Via = 'gateway',
): Promise<RunStats> {
  const names = new Map([
    ...[network.origin, ...network.hosts].map(({ address, name }) => [address, name] as const),
    ...storm.images.map(({ name }, image) => [glance.id(image) ?? name, name] as const),
  ]);
  const named = (text: string): string => text.replaceAll(/[\w.-]+\w/g, (word) => names.get(word) ?? word);
  const fetches = await Promise.all(
    nodes.map(async (node, host) => {
      const ended = (await node?.client.call(listFetches, {}, options)) ?? [];
      return ended.filter(({ beganAtMs }) => beganAtMs >= startMs).map((fetch) => ({ ...fetch, host }));
    }),
  );
  // A base image's locally cached chunks were already counted with the snapshot that the host downloaded first.
  const baseImages = new Set(images.files.map(({ baseImage }) => glance.id(baseImage ?? -1)));
  const sourcesOf = (some: readonly { readonly image: string; readonly bytesBySource: HostSources }[]): HostSources => {
    const sources = { local: 0, peer: 0, seeder: 0, origin: 0 };
    for (const { image, bytesBySource } of some)
      for (const source of Object.keys(sources) as (keyof HostSources)[])
        if (source !== 'local' || !baseImages.has(image)) sources[source] += bytesBySource[source];
    return sources;
  };

  const downloads = fetches
    .flat()
    .filter((fetch) => [via, 'unshelve', 'base'].includes(fetch.via))
    .toSorted((a, b) => b.durationMs - a.durationMs);
  const slowestOfHosts = downloads.filter(({ host }, i) => downloads.findIndex((each) => each.host === host) === i);
  const [slowest, ...others] = slowestOfHosts.slice(0, EXPLAINED_HOSTS);
  const explained = slowest && (await nodes[slowest.host]?.client.call(explainFetch, { rest: slowest.fetch }, options));
  const shortly = others.map(
    ({ host, durationMs, cause }) => `${network.hosts[host]?.name} took ${(durationMs / 1000).toFixed(2)} s: ${cause}`,
  );
  return {
    sources: sourcesOf(fetches.flat()),
    sourcesByHost: new Map(network.hosts.map(({ name }, host) => [name, sourcesOf(fetches[host] ?? [])])),
    explanation: [...(explained?.words ?? []), ...shortly].map(named),
    causes: downloads.map(({ host, image, cause, bottleneck }) => ({
      host,
      image: named(image),
      cause: named(cause),
      bottleneck,
    })),
  };
}
