// A test site with a real Glance and Keystone, real Nova code, a seeder, and hosts that prepare disks. Bob's project
// owns the golden images and shares them with Alice's project, which owns the instances.
import { randomBytes, randomUUID } from 'node:crypto';
import { realpath, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import {
  basePathOf,
  createCluster,
  runToEnd,
  startGlanceSeeder,
  startNovaApi,
  until,
  type Member,
  type NovaApiChanges,
} from '@quarry/rig';
import { readAccessLog, readsOfImageData, startCloud, startNovaClient } from '@quarry/rig/openstack';
import type { Lifecycle } from '@quarry/runtime';
import { expect } from 'vitest';
import { listImages, showStatus } from '../../../packages/daemon/src/control/control-api.ts';
import { listFetches } from '../../../packages/daemon/src/features/explain/index.ts';
import { showPins } from '../../../packages/daemon/src/features/pins/api.ts';
import { showShelved } from '../../../packages/daemon/src/features/shelved/api.ts';
import { listNow } from '../../../packages/daemon/src/features/watch/api.ts';
import { startHoldingProxy } from './holding-proxy.ts';
import { countPrepared, startHost, type ReplicaHost } from './replica-site.ts';
import { writeRandom } from './unshelve-site.ts';

const MIB = 2 ** 20;
const SECTOR_BYTES = 512;
/** The unallocated space at the end of every disk. */
const FREE_MIB = 8;
/** Quarry uses fixed 64 KiB chunks for a raw image only if the image looks like a disk. */
const EXT4_SIGNATURE = { offset: 0x438, bytes: [0x53, 0xef] };
const FORMATS = { qcow2: ['-O', 'qcow2'], compressed: ['-c', '-O', 'qcow2'], raw: ['-O', 'raw'] } as const;

export type PrivateBaseSite = Awaited<ReturnType<typeof startPrivateBaseSite>>;

export interface Disk {
  /** Path of a qcow2 file with the disk's contents. */
  readonly path: string;
  /** The offset at which the unallocated space begins. */
  readonly usedMiB: number;
  readonly sizeMiB: number;
}

export interface Golden {
  readonly id: string;
  readonly disk: Disk;
}

export interface Instance {
  readonly id: string;
  /** The image that the Nova API reports for the instance. */
  readonly image: string;
  /** The `base_image_ref` property of the instance's snapshots. */
  readonly baseImageRef: string;
  readonly disk: Disk;
}

export interface Snapshot {
  readonly id: string;
  readonly instance: Instance;
  readonly shelvedOn: ReplicaHost;
}

/** A compute host, with or without Quarry. `url` is its Glance endpoint. */
export interface NovaHost {
  readonly instances: string;
  node(): { readonly url: string };
}

interface PublishOptions {
  readonly dataMiB: number;
  readonly format?: keyof typeof FORMATS;
  readonly visibility?: 'shared' | 'community';
}

/** The limit that the documentation promises for the size of a deduplicated replica. */
export function maxReplicaBytes(changedMiB: number): number {
  return (1.2 * changedMiB + 1) * MIB;
}

/** Returns a new disk in which the guest has overwritten 1 MiB at `atMiB`, and written 1 MiB into free space. */
export async function changeDisk(disk: Disk, atMiB = 1): Promise<Disk> {
  const path = join(disk.path, '..', randomUUID());
  await runToEnd(['qemu-img', 'create', '-f', 'qcow2', '-F', 'qcow2', '-b', disk.path, path]);
  await writeRandom(path, atMiB, 1);
  await writeRandom(path, disk.usedMiB, 1);
  return { ...disk, path, usedMiB: disk.usedMiB + 1 };
}

/** Returns an instance of the image, with 2 MiB of changed blocks. */
export async function createInstance({ id, disk }: Golden, atMiB?: number): Promise<Instance> {
  return { id: randomUUID(), image: id, baseImageRef: id, disk: await changeDisk(disk, atMiB) };
}

/** Closing `lifecycle` stops the site and deletes its files. */
export async function startPrivateBaseSite(lifecycle: Lifecycle) {
  const started = <Service extends { stop(): Promise<void> }>(service: Service): Service => {
    lifecycle.onClose('a service', () => service.stop());
    return service;
  };
  const cluster = started(await createCluster());
  const root = await realpath(cluster.root);
  const snapshots = new Map<string, string>();
  const shelving = new Map<string, string>();
  const apiChanges: NovaApiChanges = { shelving };
  const [cloud, nova, api] = await Promise.all([
    startCloud({ dir: root }).then(started),
    startNovaClient(root).then(started),
    startNovaApi((instance) => snapshots.get(instance), apiChanges).then(started),
  ]);
  const seederProxy = started(await startHoldingProxy(cloud.glance.url));
  const flags = ['--watch', '1h'];
  const seeder = await startGlanceSeeder(cluster, seederProxy.url, { token: cloud.nova.token, flags });
  const hosts: ReplicaHost[] = [];

  const novaOn = (host: NovaHost) =>
    nova.at(host.node().url, cloud.alice, { DEFAULT: { instances_path: host.instances } });
  const callMembers = async (method: string, path: string, body?: object): Promise<void> => {
    const headers = { 'x-auth-token': cloud.bob.token, 'content-type': 'application/json' };
    const request = { method, headers, body: body ? JSON.stringify(body) : null };
    const response = await fetch(`${cloud.glance.url}/v2/images/${path}`, request);
    expect(response.ok, await response.text()).toBe(true);
  };
  const convert = async (disk: Disk, format: keyof typeof FORMATS) => {
    const path = join(root, randomUUID());
    await runToEnd(['qemu-img', 'convert', '-f', 'qcow2', ...FORMATS[format], disk.path, path]);
    return { path, [Symbol.asyncDispose]: () => rm(path) };
  };
  const upload = async (host: NovaHost, instance: Instance, name: string, format: keyof typeof FORMATS) => {
    await using file = await convert(instance.disk, format);
    const { id, baseImageRef: base } = instance;
    const declared = format === 'raw' ? 'raw' : 'qcow2';
    return await novaOn(host).shelve({ path: file.path, base, instance: id, name, format: declared });
  };
  const listReplicas = async ({ id }: { readonly id: string }) =>
    (await seeder.member().client.call(showPins)).pins.filter(({ image, owner }) => image === id && owner === 'shelve');
  const listMembers = (): Member[] => [seeder.member(), ...hosts.map((host) => host.node())];
  const run = ({ directory }: Member, ...args: string[]) =>
    cluster.run(...args, '--socket', join(directory, 'control.sock'));

  /** Unshelves the instance, checks that its disk is correct, and deletes the instance. The snapshot stays in Glance. */
  const unshelve = async (host: NovaHost, { id, instance }: Pick<Snapshot, 'id' | 'instance'>): Promise<void> => {
    shelving.delete(instance.id);
    snapshots.set(instance.id, id);
    const diskBytes = instance.disk.sizeMiB * MIB;
    const shelved = { instance: instance.id, snapshot: id, base: instance.baseImageRef, diskBytes };
    const disk = await novaOn(host).unshelveDisk(shelved);
    await runToEnd(['qemu-img', 'compare', '-f', 'qcow2', '-F', 'qcow2', disk.path, instance.disk.path]);
    await rm(join(host.instances, instance.id), { recursive: true, maxRetries: 3 });
    await rm(basePathOf(host.instances, id));
  };

  return {
    cloud,
    root,
    unshelve,
    seeder,
    /** Forwards the seeder's requests to Glance. */
    seederProxy,
    apiChanges,
    listMembers,
    listReplicas,
    /** Runs a `quarry` command on a daemon. */
    run,
    async startHost(name: string, hostFlags: readonly string[] = [], glanceUrl = cloud.glance.url) {
      const urls = { root, glanceUrl, novaUrl: api.url };
      const host = await startHost(cluster, urls, name, [...seeder.joining, ...hostFlags], started);
      hosts.push(host);
      await until(async () => (await host.node().client.call(showStatus)).members >= 2);
      return host;
    },
    /** Uploads an image directly to Glance. Each sector of its data, after the first 4 KiB, starts with `marker`. */
    async publish({ dataMiB, format = 'qcow2', visibility = 'shared' }: PublishOptions) {
      const marker = randomBytes(16);
      const disk = await createDisk(join(root, randomUUID()), dataMiB, marker);
      await using file = await convert(disk, format);
      const image = { name: 'golden', diskFormat: format === 'raw' ? 'raw' : 'qcow2', path: file.path } as const;
      const { id } = await cloud.as(cloud.bob).createImage({ ...image, more: { visibility } });
      if (visibility === 'shared') await callMembers('POST', `${id}/members`, { member: cloud.alice.projectId });
      return { id, disk, marker };
    },
    unshare: ({ id }: Golden) => callMembers('DELETE', `${id}/members/${cloud.alice.projectId}`),
    /** Makes another project the image's owner, as an administrator. */
    async transfer({ id }: Golden, owner: string): Promise<void> {
      const headers = {
        'x-auth-token': cloud.nova.token,
        'content-type': 'application/openstack-images-v2.1-json-patch',
      };
      const body = JSON.stringify([{ op: 'replace', path: '/owner', value: owner }]);
      const response = await fetch(`${cloud.glance.url}/v2/images/${id}`, { method: 'PATCH', headers, body });
      expect(response.ok, await response.text()).toBe(true);
    },
    /** Creates a root disk from the image, so that the host has its base file and, if it is signed, its chunks. */
    async boot(host: NovaHost, { id }: Golden): Promise<void> {
      const instance = randomUUID();
      await novaOn(host).spawnDisk({ instance, image: id });
      await rm(join(host.instances, instance), { recursive: true, maxRetries: 3 });
    },
    /** Takes a regular snapshot of a running instance, for use as a golden image. */
    async takeSnapshot(host: ReplicaHost, instance: Instance): Promise<Golden> {
      return { id: await upload(host, instance, 'golden', 'qcow2'), disk: instance.disk };
    },
    async shelve<Host extends NovaHost>(host: Host, instance: Instance, format: keyof typeof FORMATS = 'qcow2') {
      shelving.set(instance.id, instance.image);
      const id = await upload(host, instance, 'desktop-shelved', format);
      return { id, instance, shelvedOn: host };
    },
    /** Returns what `quarry explain` reports about the snapshot's deduplication. */
    async explain({ id, shelvedOn }: Snapshot): Promise<string> {
      const { client } = shelvedOn.node();
      await until(async () =>
        (await client.call(listFetches, {})).some((it) => it.image === id && it.via === 'shelve'),
      );
      return (await run(shelvedOn.node(), 'explain', id)).out;
    },
    /** Waits until the snapshot is ready with two complete replicas, and returns the size of the larger one. */
    async awaitReady(snapshot: Snapshot): Promise<number> {
      const listProblems = async () =>
        (await listReplicas(snapshot)).map(({ state, isPartial, reason }) => ({ state, isPartial, reason }));
      const complete = { state: 'complete', isPartial: false, reason: '' };
      await expect.poll(listProblems, { timeout: 120_000, interval: 250 }).toEqual([complete, complete]);
      const findUnready = async () => {
        const { snapshots: all } = await seeder.member().client.call(showShelved);
        return all.filter(({ image }) => image === snapshot.id).map(({ unready }) => unready);
      };
      await expect.poll(findUnready, { timeout: 120_000, interval: 250 }).toEqual([undefined]);
      return Math.max(...(await listReplicas(snapshot)).map(({ wantedBytes }) => wantedBytes));
    },
    /** Makes the seeder poll Glance, and waits until no daemon lists the image. */
    async awaitForgotten({ id }: { readonly id: string }): Promise<void> {
      await seeder.member().client.call(listNow);
      for (const { client } of listMembers())
        await until(async () => (await client.call(listImages, {})).every(({ image }) => image !== id));
    },
    /** Like `unshelve`, but also checks that the disk was prepared. */
    async expectPrepared(host: ReplicaHost, snapshot: Pick<Snapshot, 'id' | 'instance'>): Promise<void> {
      const before = await countPrepared(host.node());
      await unshelve(host, snapshot);
      expect(await countPrepared(host.node()), `${snapshot.id} in ${host.instances}`).toBe(before + 1);
    },
    /** Returns the number of bytes of these images that Glance has sent. */
    async countStoreBytes(...images: readonly { readonly id: string }[]): Promise<number> {
      const requests = await readAccessLog(cloud.glance);
      const reads = images.flatMap(({ id }) => readsOfImageData(requests, id));
      return reads.reduce((sum, { responseBytes }) => sum + responseBytes, 0);
    },
  };
}

async function createDisk(path: string, dataMiB: number, marker: Uint8Array): Promise<Disk> {
  // Only four bits of each byte are random, so that qemu-img can compress the clusters.
  const bytes = randomBytes(dataMiB * MIB);
  for (let at = 0; at < bytes.length; at += 4) bytes.writeInt32LE(bytes.readInt32LE(at) & 0x0f0f0f0f, at);
  for (let at = 0; at < bytes.length; at += SECTOR_BYTES) bytes.set(marker, at);
  bytes.fill(0, 0, 4096).set(EXT4_SIGNATURE.bytes, EXT4_SIGNATURE.offset);
  await writeFile(`${path}.raw`, Buffer.concat([bytes, Buffer.alloc(FREE_MIB * MIB)]));
  await runToEnd(['qemu-img', 'convert', '-f', 'raw', '-O', 'qcow2', `${path}.raw`, path]);
  return { path, usedMiB: dataMiB, sizeMiB: dataMiB + FREE_MIB };
}
