// A small cloud for one build of Quarry: Glance, a seeder, a host that shelves, and a host that unshelves.
import { existsSync } from 'node:fs';
import { copyFile, mkdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { systemClock } from '@quarry/runtime';
import type { Abortable, Lifecycle } from '@quarry/runtime';
import { pollUntilSolved, startProcess } from '@quarry/storm';
import type { RunningProcess } from '@quarry/storm';
import { createImageClient } from '../../packages/storm/src/glance/image-client.ts';
import type { ImageClient } from '../../packages/storm/src/glance/image-client.ts';
import { basePathOf } from '../../packages/storm/src/nova-compute.ts';
import { createCluster, flagWords } from '../../test/integration/support/cluster.ts';
import { startGatewayNode } from '../../test/integration/support/gateway-node.ts';
import type { GatewayNode } from '../../test/integration/support/gateway-node.ts';
import { startGlanceSeeder } from '../../test/integration/support/glance-seeder.ts';
import type { Seeder } from '../../test/integration/support/glance-seeder.ts';
import { serveGlance } from '../serve-glance.ts';
import type { BaseImage } from './disks.ts';
import type { Processes } from './meter.ts';

/** A compute host with fast unshelves, which has the base image in `_base`. */
export interface Host {
  readonly node: GatewayNode;
  readonly processes: Processes;
  /** Nova's `instances_path`. */
  readonly instances: string;
  /** Sends Nova's requests to the gateway. */
  readonly images: ImageClient;
  /** Words before a command that must see the lazy files. */
  readonly prefix: readonly string[];
}

export interface Site {
  readonly seeder: Seeder;
  readonly shelving: Host;
  readonly unshelving: Host;
  readonly base: BaseImage & { readonly id: string };
}

interface SiteOptions extends Abortable {
  /** Arguments of Node.js that run Quarry. */
  readonly command: readonly string[];
  readonly directory: string;
  /** Stops the processes, and removes their files. */
  readonly lifecycle: Lifecycle;
}

export const POLL = { everyMs: 100, limitMs: 600_000 };

/** No cache evicts anything, however full the file system is. */
const CACHE_FLAGS = ['--cache-size=1TiB', '--min-free=0'];

/** Needs root, for FUSE. Resolves when the seeder has the base image. Rejects if a process does not start. */
export async function startSite(base: BaseImage, options: SiteOptions): Promise<Site> {
  const { command, directory, lifecycle, signal } = options;
  const cluster = await createCluster({ command, directory });
  lifecycle.onClose('the daemons', () => cluster.stop());
  const { url, token } = await serveGlance(join(cluster.root, 'glance'), lifecycle);
  // The host that unshelves must not get a copy in advance.
  const seeder = await startGlanceSeeder(cluster, url, { token, flags: [...CACHE_FLAGS, '--shelved-copies=1'] });
  const id = await createImageClient(url, token).publish({ name: 'base', path: base.qcow2 }, { signal });
  await seeder.seed(id, { getsRawImage: false });
  await pollUntilSolved({ clock: systemClock, signal }, POLL, async () =>
    (await seeder.hasRawImage(id)) ? undefined : 'the seeder has made no raw image',
  );

  // The mounts of `quarry files` end with this namespace, even if the benchmark is killed.
  const namespace = startProcess('unshare', ['unshare', '--mount', 'sh', '-c', 'echo ready; exec cat'], { signal });
  lifecycle.onClose('the mounts', () => namespace.stop());
  await namespace.findLine((line) => line === 'ready', { signal });
  const prefix = ['nsenter', `--mount=/proc/${namespace.pid}/ns/mnt`];
  const startService = (name: string, flags: Readonly<Record<string, string>>): RunningProcess => {
    const service = startProcess(name, [process.execPath, ...command, name, ...flagWords(flags)], { prefix, signal });
    lifecycle.onClose(name, () => service.stop());
    return service;
  };

  const startHost = async (name: string): Promise<Host> => {
    const instances = join(cluster.root, `${name}-instances`);
    const socket = join(cluster.root, `${name}.sock`);
    await mkdir(join(instances, '_base'), { recursive: true });
    await copyFile(base.raw, basePathOf(instances, id));
    const nova = { 'unshelve-nova': `${url}/v2.1` };
    const placer = startService('placer', { ...nova, listen: socket, 'nova-set': `instances_path=${instances}` });
    const flags = flagWords({ ...nova, 'unshelve-instances': instances, 'unshelve-placer': socket });
    const node = await startGatewayNode(cluster, name, url, [...seeder.joining, ...CACHE_FLAGS, ...flags]);
    const files = startService('files', { data: node.directory, 'unshelve-instances': instances });
    const ready = pollUntilSolved({ clock: systemClock, signal }, POLL, async () => {
      const mounts = await readFile(`/proc/${namespace.pid}/mounts`, 'utf8');
      return mounts.includes(`/${name}-instances/`) && existsSync(socket) ? undefined : 'the services do not start';
    });
    await Promise.race([ready, placer.fails, files.fails]);
    const processes = { node: node.process.pid, placer: placer.pid, files: files.pid };
    return { node, processes, instances, images: createImageClient(node.url, token), prefix };
  };
  const unshelving = await startHost('unshelving');
  const shelving = await startHost('shelving');
  return { seeder, shelving, unshelving, base: { ...base, id } };
}
