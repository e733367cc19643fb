// A test site with a real Glance, real Nova code, and any number of seeders and hosts that prepare disks. It is stopped
// when the test finishes.
import { createHash, randomBytes, randomUUID } from 'node:crypto';
import { mkdir, realpath, rm, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import {
  createCluster,
  runToEnd,
  startGatewayNode,
  startGlanceSeeder,
  startWriter,
  type Cluster,
  type Member,
} from '@quarry/rig';
import { readAccessLog, readsOfImageData } from '@quarry/rig/openstack';
import { expect } from 'vitest';
import { showMetrics } from '../../../packages/daemon/src/control/control-api.ts';
import { showPins } from '../../../packages/daemon/src/features/pins/api.ts';
import { startOpenStack, stoppedLater } from './start-openstack.ts';

/**
 * The gateway passes images smaller than 1 MiB through without caching them, so the compressed base image must be
 * larger than that.
 */
const BASE_BYTES = 3 * 2 ** 20;
/** Quarry uses fixed 64 KiB chunks for a raw image only if the image looks like a disk. */
const EXT4_SIGNATURE = { offset: 0x438, bytes: [0x53, 0xef] };
/**
 * The extra 512 bytes make the disk end in the middle of a chunk. The seeder must then create a new pack for the last
 * chunk of a qcow2 file's raw image.
 */
const CHANGED_BYTES = 2 ** 20 + 512;
const FORMATS = { qcow2: ['-O', 'qcow2'], compressed: ['-c', '-O', 'qcow2'], raw: ['-O', 'raw'] } as const;

export type ReplicaHost = Awaited<ReturnType<typeof startHost>>;

interface BaseImage {
  readonly id: string;
  readonly bytes: Uint8Array;
}

export interface Snapshot {
  readonly id: string;
  readonly base: string;
  readonly instance: string;
  /** The snapshot's size in Glance. */
  readonly imageBytes: number;
  /** Path of the raw disk that was shelved. */
  readonly path: string;
}

export async function startReplicaSite() {
  const cluster = stoppedLater(await createCluster());
  const root = await realpath(cluster.root);
  const { glance, nova, api, identity, snapshots, shelving } = await startOpenStack(root);
  const novaOn = (host: ReplicaHost | 'without Quarry') =>
    host === 'without Quarry'
      ? nova.at(glance.url, identity)
      : nova.at(host.node().url, identity, { DEFAULT: { instances_path: host.instances } });
  const writeImage = async (bytes: Uint8Array, format: keyof typeof FORMATS) => {
    const rawPath = join(root, randomUUID());
    const path = `${rawPath}.image`;
    await writeFile(rawPath, bytes);
    await runToEnd(['qemu-img', 'convert', '-f', 'raw', ...FORMATS[format], rawPath, path]);
    return { rawPath, path };
  };
  return {
    cluster,
    startSeeder: (name: string, flags: readonly string[] = []) =>
      startGlanceSeeder(cluster, glance.url, { name, flags, token: identity.token }),
    startHost: (name: string, flags: readonly string[]) =>
      startHost(cluster, { root, glanceUrl: glance.url, novaUrl: api.url }, name, flags, stoppedLater),
    async publish(visibility: 'community' | 'shared'): Promise<BaseImage & { readonly imageBytes: number }> {
      const bytes = compressibleBytes(BASE_BYTES);
      bytes.set(EXT4_SIGNATURE.bytes, EXT4_SIGNATURE.offset);
      const { path } = await writeImage(bytes, 'compressed');
      const { id } = await glance.createImage({ name: 'linux', diskFormat: 'qcow2', path, more: { visibility } });
      return { id, bytes, imageBytes: (await stat(path)).size };
    },
    download: (host: ReplicaHost, { id }: BaseImage) => novaOn(host).download(id, join(root, randomUUID())),
    boot: (host: ReplicaHost, { id }: BaseImage) => novaOn(host).spawnDisk({ instance: randomUUID(), image: id }),
    async shelve(
      host: ReplicaHost | 'without Quarry',
      base: BaseImage,
      format: keyof typeof FORMATS,
      name = 'web-shelved',
    ): Promise<Snapshot> {
      const instance = randomUUID();
      const { rawPath, path } = await writeImage(Buffer.concat([base.bytes, compressibleBytes(CHANGED_BYTES)]), format);
      const upload = { path, base: base.id, instance, name };
      shelving.set(instance, base.id);
      const id = await novaOn(host).shelve({ ...upload, format: format === 'raw' ? 'raw' : 'qcow2' });
      shelving.delete(instance);
      snapshots.set(instance, id);
      return { id, base: base.id, instance, path: rawPath, imageBytes: (await stat(path)).size };
    },
    /**
     * Unshelves the instance, checks that its disk was prepared and is correct, and deletes the instance. The snapshot
     * stays in Glance.
     */
    async expectPrepared(host: ReplicaHost, { id, base, instance, path }: Snapshot): Promise<void> {
      const before = await countPrepared(host.node());
      const disk = await novaOn(host).unshelveDisk({ instance, snapshot: id, base, diskBytes: 4 * BASE_BYTES });
      await runToEnd(['qemu-img', 'compare', '-f', 'qcow2', '-F', 'raw', disk.path, path]);
      expect(await countPrepared(host.node()), `${id} in ${host.instances}`).toBe(before + 1);
      await rm(join(host.instances, instance), { recursive: true, maxRetries: 3 });
    },
    /** Returns the number of bytes of this image that Glance has sent. */
    countStoreBytes: async ({ id }: { readonly id: string }): Promise<number> =>
      readsOfImageData(await readAccessLog(glance), id).reduce((sum, { responseBytes }) => sum + responseBytes, 0),
  };
}

/** Starts a node and a disk writer. The node stops with the cluster, and `stopLater` must stop the disk writer. */
export async function startHost(
  cluster: Cluster,
  { root, glanceUrl, novaUrl }: Readonly<Record<'root' | 'glanceUrl' | 'novaUrl', string>>,
  name: string,
  joining: readonly string[],
  stopLater: (writer: { stop(): Promise<void> }) => unknown,
) {
  const instances = join(root, `${name}-instances`);
  const socket = join(root, `${name}-writer`);
  await mkdir(join(instances, '_base'), { recursive: true });
  const writer = await startWriter({ socket, instances, novaUrl });
  stopLater(writer);
  const startNode = () => startGatewayNode(cluster, name, glanceUrl, [...joining, ...writer.nodeFlags]);
  let node = await startNode();
  return {
    instances,
    node: () => node,
    async startAgain(): Promise<void> {
      node = await startNode();
    },
    /** Writes a base file as Nova does, without adding any of its data to Quarry's cache. */
    addBaseFile: ({ id, bytes }: BaseImage): Promise<void> =>
      writeFile(join(instances, '_base', createHash('sha1').update(id).digest('hex')), bytes),
    async countCompleteReplicas(): Promise<number> {
      const { pins } = await node.client.call(showPins);
      const replicas = pins.filter(({ host, owner }) => host === node.id && owner === 'shelve');
      return replicas.filter(({ state, reason }) => state === 'complete' && reason === '').length;
    },
  };
}

export async function countPrepared({ client }: Member): Promise<number> {
  const metrics = await client.call(showMetrics);
  return Number(/^quarry_unshelve_disks_total\{.*result="prepared".*\} (\d+)$/m.exec(metrics)?.[1] ?? 0);
}

/** Only four bits of each byte are random, so that qemu-img can compress the clusters. */
function compressibleBytes(length: number): Uint8Array {
  return randomBytes(length).map((byte) => byte & 0x0f);
}
