import { createHash, randomUUID } from 'node:crypto';
import { mkdir, rm } from 'node:fs/promises';
import { join } from 'node:path';
import type { Lifecycle } from '@quarry/runtime';
import { startProcess } from '@quarry/storm';
import { purgeImages } from '../../packages/daemon/src/control/control-api.ts';
import { startGlance } from '../../test/glance/start-glance.ts';
import { createCluster } from '../../test/integration/support/cluster.ts';
import { hasSigned, startGatewayNode } from '../../test/integration/support/gateway-node.ts';
import type { GatewayNode } from '../../test/integration/support/gateway-node.ts';
import { startGlanceSeeder } from '../../test/integration/support/glance-seeder.ts';
import { startNovaClient } from '../../test/openstack/nova-client.ts';
import type { UnshelvedDisk } from '../../test/openstack/nova-client.ts';
import { startNovaApi } from '../../test/openstack/start-nova-api.ts';
import type { BenchOptions } from '../bench.ts';
import type { GuestDisks } from '../files.ts';
import { bundled } from '../processes.ts';

/** Nova reads the snapshot from Glance or through Quarry, or Quarry prepares the disk. */
export const ways = ['glance', 'download', 'prepared'] as const;
export type Way = (typeof ways)[number];

/** A compute host that can unshelve the instance. */
export interface UnshelvingHost {
  readonly way: Way;
  /** Processes that take part in an unshelve besides Nova. */
  readonly pids: readonly number[];
  unshelve(): Promise<UnshelvedDisk>;
  /** Deletes the disk, and what the host keeps of the snapshot. */
  reset(): Promise<void>;
}

interface StartedNode {
  readonly node: GatewayNode;
  /** Other processes of Quarry on this host. */
  readonly pids: readonly number[];
}

/**
 * Starts Glance and the nodes, shelves the instance on one host, and returns a host for each way that can unshelve it.
 */
export async function startHosts(
  { sizeBytes, only, rate, signal }: BenchOptions,
  { disks, root, lifecycle }: { readonly disks: GuestDisks; readonly root: string; readonly lifecycle: Lifecycle },
): Promise<readonly UnshelvingHost[]> {
  const glance = await startGlance({ dir: join(root, 'glance'), signal });
  lifecycle.onClose('Glance', () => glance.stop());
  const nova = await startNovaClient(root);
  lifecycle.onClose('Nova', () => nova.stop());
  const command = await bundled(root, signal);
  const cluster = await createCluster({ command, directory: root });
  lifecycle.onClose('the nodes', () => cluster.stop());

  let started = '';
  const novaApi = await startNovaApi(() => started);
  lifecycle.onClose('the Nova API', () => novaApi.stop());
  const identity = { userId: 'user', projectId: 'project', token: randomUUID() };
  const [instance, path] = [randomUUID(), disks.snapshot];
  const { id: base } = await glance.createImage({ name: 'original', diskFormat: 'qcow2', path: disks.original });
  const seeder = await startGlanceSeeder(cluster, glance.url, { token: identity.token });
  await seeder.seed(base, { getsView: true });
  const shelving = await startGatewayNode(cluster, 'shelving', glance.url, seeder.joining);
  const snapshot = await nova
    .at(shelving.url, identity)
    .shelve({ path, base, name: 'instance-shelved', instance, format: 'qcow2' });
  started = snapshot;
  await hasSigned(shelving, [snapshot]);

  const flags = [...seeder.joining, ...(rate === undefined ? [] : ['--download-rate', rate])];
  const startNode = async (way: Way, instances: string): Promise<StartedNode | undefined> => {
    if (way === 'glance') return undefined;
    if (way === 'download') return { node: await startGatewayNode(cluster, way, glance.url, flags), pids: [] };
    const socket = join(root, 'placer.sock');
    const words = ['--listen', socket, '--unshelve-nova', novaApi.url, '--nova-set', `instances_path=${instances}`];
    const placer = startProcess('the placer', [process.execPath, ...command, 'placer', ...words], { signal });
    lifecycle.onClose('the placer', () => placer.stop());
    const own = ['--unshelve-nova', novaApi.url, '--unshelve-instances', instances, '--unshelve-placer', socket];
    const node = await startGatewayNode(cluster, way, glance.url, [...flags, ...own]);
    return { node, pids: [placer.pid] };
  };
  const start = async (way: Way): Promise<UnshelvingHost> => {
    const instances = join(root, `instances-${way}`);
    // Nova names the files of its cache in this way.
    const cached = (image: string): string => join(instances, '_base', createHash('sha1').update(image).digest('hex'));
    await mkdir(join(instances, '_base'), { recursive: true });
    // Other instances of the original image run on this host.
    await nova.at(glance.url, identity).unshelve(base, cached(base), { delete: false });
    const started = await startNode(way, instances);
    const node = started?.node;
    const compute = nova.at(node?.url ?? glance.url, identity, { DEFAULT: { instances_path: instances } });
    return {
      way,
      pids: [glance.pid, ...(node ? [shelving.process.pid, node.process.pid] : []), ...(started?.pids ?? [])],
      unshelve: () => compute.unshelveDisk({ instance, snapshot, base, diskBytes: sizeBytes }),
      async reset() {
        await rm(join(instances, instance), { recursive: true });
        await rm(cached(snapshot), { force: true });
        await node?.client.call(purgeImages, { what: snapshot, isClusterWide: false });
      },
    };
  };
  const hosts: UnshelvingHost[] = [];
  for (const way of ways) if (only.length === 0 || only.includes(way)) hosts.push(await start(way));
  return hosts;
}
