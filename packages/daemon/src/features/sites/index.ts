/** Warns about a cluster that spans sites, each with its own Glance API and store. See docs/edge-sites.md. */
import type { Feature } from '../../node/node.ts';

export const sites: Feature = {
  name: 'sites',
  async open(node) {
    const { base, cluster, images } = node;
    const { config, clock } = base;
    const { createSiteCheck, createSiteReader } = await import('./check-sites.ts');
    const isReader = base.role === 'seeder' && images.glance !== undefined;
    const readSite = isReader
      ? createSiteReader({ config, clock, token: images.token, glance: images.glance })
      : undefined;
    if (readSite) cluster.memberReports.provide('site', readSite, { isForAll: true });
    node.addCheck(
      'sites',
      createSiteCheck({ config, clock, swarm: cluster.swarm, hostNames: cluster.hostNames, readSite }),
    );
  },
};
