import { join } from 'node:path';
import { createCluster, createFuseHost, findMissingForFuse, startGlanceSeeder } from '@quarry/rig';
import type { Cluster, FuseHost } from '@quarry/rig';
import { startCloud } from '@quarry/rig/openstack';
import { afterAll, beforeAll } from 'vitest';
import { hasFullSeeder } from './chosen-sequences.ts';
import { createPlainHosts, createQuarryHost, type Mode } from './start-hosts.ts';
import { startNovaCompute } from './start-nova-compute.ts';
import { startServersApi } from './start-servers-api.ts';
import type { Site } from './world.ts';

/** Two pairs of hosts that share one Glance and one Nova. */
export interface Sites {
  readonly stockNova: Site;
  readonly withQuarry: Site;
  readonly cluster: Cluster;
  readonly fuse: FuseHost | undefined;
}

/** Host 0 has Nova's defaults, and host 1 has these. */
const OTHER_NOVA_OPTIONS = { preallocates: true, umask: 0o027 };

/** A sequence takes up to a minute on an idle machine. Sequences share their sites, so they run one at a time. */
export const SEQUENCE = { concurrent: false, timeout: 1_200_000 };

/** Runs the sites during the current suite. The result is filled in before its first test. */
export function useSites(mode: Mode): Sites {
  const sites = {} as Sites;
  let cluster: Cluster | undefined;
  beforeAll(async () => {
    cluster = await createCluster();
    Object.assign(sites, await startSites(cluster, mode));
  });
  afterAll(() => cluster?.stop());
  return sites;
}

async function startSites(cluster: Cluster, mode: Mode): Promise<Sites> {
  const { root, lifecycle } = cluster;
  const owned = <Service extends { stop(): Promise<void> }>(service: Service): Service => {
    lifecycle.onClose('a service', () => service.stop());
    return service;
  };
  const fuse = findMissingForFuse().length === 0 ? await createFuseHost() : undefined;
  lifecycle.onClose('the mounts', () => fuse?.close());
  const mounts = fuse ?? { prefix: [], path: (inside: string) => inside };
  const nova = owned(startNovaCompute(root, mounts));
  const cloud = owned(await startCloud({ dir: root }));
  const api = owned(await startServersApi([cloud.alice, cloud.bob]));
  const glanceUrl = cloud.glance.url;
  const shared = { cloud, nova, api, mounts, scratch: join(root, 'scratch') };

  const isSeederFull = hasFullSeeder(mode);
  const flags = isSeederFull ? ['--cache-size', '1KiB'] : [];
  const seeder = await startGlanceSeeder(cluster, glanceUrl, { token: cloud.nova.token, flags });
  const options = { mode, glanceUrl, novaUrl: api.url, seeder, fuse };
  const hosts = await Promise.all([
    createQuarryHost(cluster, 'host-0', options),
    createQuarryHost(cluster, 'host-1', { ...options, novaOptions: OTHER_NOVA_OPTIONS }),
  ]);
  await Promise.all(hosts.map((host) => host.start()));
  return {
    stockNova: { ...shared, hosts: await createPlainHosts(cluster, glanceUrl) },
    withQuarry: { ...shared, hosts, seeder, isSeederFull, comparesUnshelves: true },
    cluster,
    fuse,
  };
}
