// A test site with a real Glance, real Nova code, a seeder, a host that shelves, and a host that prepares disks. It is
// stopped when the test finishes.
import { randomBytes, randomUUID } from 'node:crypto';
import { mkdir, mkdtemp, realpath, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import {
  createCluster,
  createFuseHost,
  daemonScript,
  runToEnd,
  startGatewayNode,
  startGlanceSeeder,
  startWriter,
} from '@quarry/rig';
import { createLifecycle } from '@quarry/runtime';
import { onTestFinished } from 'vitest';
import { startOpenStack } from './start-openstack.ts';

interface SiteOptions {
  /** Node.js options for all daemons and the disk writer. */
  readonly nodeFlags: readonly string[];
  /** The daemon's entry point. Default: the bundle. */
  readonly script?: string;
  /** Whether to run `quarry fuse`, which requires root. */
  readonly hasFuse?: boolean;
  /** Additional flags for the host that prepares disks. */
  readonly hostFlags?: readonly string[];
  /** The service token that Nova sends with every request. */
  readonly serviceToken?: string;
}

export interface Shelved {
  readonly instance: string;
  readonly snapshot: string;
  readonly base: string;
  /** Path of the qcow2 file that was uploaded. */
  readonly path: string;
}

export async function startUnshelveSite(options: SiteOptions) {
  const { nodeFlags, script = daemonScript, hasFuse = false, hostFlags = [], serviceToken } = options;
  const lifecycle = createLifecycle();
  const { signal } = new AbortController();
  const started = <Service extends { stop(): Promise<void> }>(service: Service): Service => {
    lifecycle.onClose('a service', () => service.stop());
    return service;
  };
  const root = await realpath(await mkdtemp(join(tmpdir(), 'quarry-site-')));
  onTestFinished(async () => {
    await lifecycle.close();
    await rm(root, { recursive: true });
  });
  const fuse = hasFuse ? await createFuseHost() : undefined;
  lifecycle.onClose('the mounts', () => fuse?.close());
  const prefix = fuse?.prefix ?? [];
  const command = [...nodeFlags, script];
  const { glance, nova, api, snapshots, apiChanges, ...openStack } = await startOpenStack(root, prefix, started);
  const cluster = started(await createCluster({ command, directory: root }));
  const identity = { ...openStack.identity, serviceToken };
  // Keep a single replica, so that the unshelving host does not receive the snapshot in advance.
  const seeder = await startGlanceSeeder(cluster, glance.url, {
    token: identity.token,
    flags: ['--shelved-replicas=1'],
  });
  const shelving = await startGatewayNode(cluster, 'shelving', glance.url, seeder.joining);

  /** Starts a host that prepares disks, with its instances under `directory`. */
  const startCompute = async (name: string, directory: string, moreFlags: readonly string[] = []) => {
    const instances = join(directory, 'instances');
    const socket = join(directory, 'writer.sock');
    await mkdir(join(instances, '_base'), { recursive: true });
    const writer = started(await startWriter({ socket, instances, novaUrl: api.url, prefix }, command));
    const flags = [...seeder.joining, ...writer.nodeFlags, ...moreFlags];
    const node = await startGatewayNode(cluster, name, glance.url, flags);
    await fuse?.startService('fuse', '--data', node.directory, '--unshelve-instances', instances);
    return { node, writer, compute: nova.at(node.url, identity, { DEFAULT: { instances_path: instances } }) };
  };
  const { node, writer, compute } = await startCompute('unshelving', root, hostFlags);
  return {
    root,
    /** Command prefix for the mount namespace of Nova and the disk writers. */
    prefix,
    glance,
    seeder,
    shelving,
    node,
    writer,
    compute,
    apiChanges,
    startCompute,
    /** Uploads a qcow2 image, and resolves to its ID once the seeder has created its raw image. */
    async publish(path: string, visibility: 'shared' | 'community' = 'shared'): Promise<string> {
      const { id } = await glance.createImage({ name: 'baseImage', diskFormat: 'qcow2', path, more: { visibility } });
      await seeder.seed(id, { getsRawImage: true });
      return id;
    },
    async shelve(path: string, base: string, host = shelving): Promise<Shelved> {
      const instance = randomUUID();
      const upload = { path, base, instance, name: 'web-shelved', format: 'qcow2' } as const;
      const snapshot = await nova.at(host.url, identity).shelve(upload);
      snapshots.set(instance, snapshot);
      return { instance, snapshot, base, path };
    },
    /** Unshelves the instance, and rejects if its disk differs from the one that was shelved. */
    async unshelve({ path, ...shelved }: Shelved, diskBytes: number): Promise<void> {
      const disk = await compute.unshelveDisk({ ...shelved, diskBytes });
      await runToEnd(['qemu-img', 'compare', '-f', 'qcow2', '-F', 'qcow2', disk.path, path], { signal, prefix });
    },
  };
}

/** Writes random data into a qcow2 disk. */
export async function writeRandom(disk: string, offsetMiB: number, lengthMiB: number): Promise<void> {
  await writeFile(`${disk}.data`, randomBytes(lengthMiB * 2 ** 20));
  await runToEnd(['qemu-io', '-f', 'qcow2', '-c', `write -s ${disk}.data ${offsetMiB}M ${lengthMiB}M`, disk]);
}
