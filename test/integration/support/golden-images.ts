// Steps for tests of private base images. Bob's project owns the golden images and shares them with Alice's project,
// which owns the instances.
import { randomBytes, randomUUID } from 'node:crypto';
import { rm } from 'node:fs/promises';
import { dirname } from 'node:path';
import { listFetches, listImages, listNow, showPins, showShelved } from '@quarry/daemon';
import { basePathOf, until, type Member, type Seeder } from '@quarry/rig';
import { asFileSystem, changeDisk, compressibleBytes, createDisk } from '@quarry/rig/openstack';
import type { DiskFormat, KeystoneSite, NovaHost, PublishOptions, SiteHost } from '@quarry/rig/openstack';
import type { SiteSnapshot } from '@quarry/rig/openstack';
import { expect } from 'vitest';
import { countPrepared } from './site-steps.ts';

const MIB = 2 ** 20;
const SECTOR_BYTES = 512;
/** The unallocated space at the end of every disk. */
const FREE_MIB = 8;
const LONG_POLL = { timeout: 120_000, interval: 250 };

export type GoldenSteps = ReturnType<typeof createGoldenSteps>;

interface Disk {
  readonly path: string;
  /** The offset at which the unallocated space begins. */
  readonly usedMiB: number;
}

export interface Golden {
  readonly id: string;
  readonly disk: Disk;
}

interface Instance {
  readonly id: string;
  /** The image that the Nova API reports for the instance. */
  readonly image: string;
  /** The `base_image_ref` property of the instance's snapshots. */
  readonly baseImageRef: string;
  readonly disk: Disk;
}

export interface Snapshot<Host = SiteHost> extends SiteSnapshot {
  readonly shelved: Instance;
  readonly shelvedOn: Host;
}

/** The limit that the documentation promises for the size of a deduplicated replica. */
export function maxReplicaBytes(changedMiB: number): number {
  return (1.2 * changedMiB + 1) * MIB;
}

/** Returns a new disk in which the guest has overwritten 1 MiB at `atMiB`, and written 1 MiB into free space. */
export async function useDisk({ path, usedMiB }: Disk, atMiB = 1): Promise<Disk> {
  return { path: await changeDisk(path, [atMiB, 1], [usedMiB, 1]), usedMiB: usedMiB + 1 };
}

/** Returns an instance of the image, with 2 MiB of changed blocks. */
export async function createInstance({ id, disk }: Golden, atMiB?: number): Promise<Instance> {
  return { id: randomUUID(), image: id, baseImageRef: id, disk: await useDisk(disk, atMiB) };
}

/** `hosts` can grow later. */
export function createGoldenSteps(site: KeystoneSite, seeder: Seeder, hosts: readonly SiteHost[]) {
  const { cloud } = site;
  const callGlance = async (method: string, path: string, token: string, body?: object): Promise<void> => {
    const type = method === 'PATCH' ? 'application/openstack-images-v2.1-json-patch' : 'application/json';
    const request = { method, headers: { 'x-auth-token': token, 'content-type': type } };
    const response = await fetch(`${site.glance.url}/v2/images/${path}`, {
      ...request,
      body: body ? JSON.stringify(body) : null,
    });
    expect(response.ok, await response.text()).toBe(true);
  };
  const listReplicas = async ({ id }: { readonly id: string }) =>
    (await seeder.client.call(showPins)).pins.filter(({ image, owner }) => image === id && owner === 'shelve');
  const listMembers = (): Member[] => [seeder.member(), ...hosts.map((host) => host.node())];
  /** Unshelves the instance, checks that its disk is correct, and deletes the instance. The snapshot stays in Glance. */
  const unshelve = async (host: NovaHost, snapshot: SiteSnapshot): Promise<void> => {
    const { path } = await site.unshelve(host, snapshot);
    await rm(dirname(path), { recursive: true, maxRetries: 3 });
    await rm(basePathOf(host.instances, snapshot.id));
  };
  return {
    listMembers,
    listReplicas,
    unshelve,
    /** Uploads an image directly to Glance. Each sector of its data, after the first 4 KiB, starts with `marker`. */
    async publish({ dataMiB, visibility = 'shared', ...options }: PublishOptions & { readonly dataMiB: number }) {
      const [marker, bytes] = [randomBytes(16), compressibleBytes(dataMiB * MIB)];
      for (let at = 0; at < bytes.length; at += SECTOR_BYTES) bytes.set(marker, at);
      const path = await createDisk(site.root, (dataMiB + FREE_MIB) * MIB, [0, asFileSystem(bytes)]);
      const { id } = await site.publish(path, { ...options, visibility, as: cloud.bob });
      if (visibility === 'shared')
        await callGlance('POST', `${id}/members`, cloud.bob.token, { member: cloud.alice.projectId });
      return { id, disk: { path, usedMiB: dataMiB }, marker };
    },
    unshare: ({ id }: Golden) => callGlance('DELETE', `${id}/members/${cloud.alice.projectId}`, cloud.bob.token),
    /** Makes another project the image's owner, as an administrator. */
    transfer: ({ id }: Golden, owner: string) =>
      callGlance('PATCH', id, cloud.nova.token, [{ op: 'replace', path: '/owner', value: owner }]),
    /** Creates a root disk from the image, so that the host has its base file and, if it is signed, its chunks. */
    async boot(host: NovaHost, golden: Golden): Promise<void> {
      await rm(dirname(await site.boot(host, golden)), { recursive: true, maxRetries: 3 });
    },
    /** Takes a regular snapshot of a running instance, for use as a golden image. */
    async takeSnapshot(host: SiteHost, { image, disk }: Instance): Promise<Golden> {
      return { id: (await site.shelve(host, disk.path, { id: image }, { name: 'golden' })).id, disk };
    },
    async shelve<Host extends NovaHost>(
      host: Host,
      shelved: Instance,
      format: DiskFormat = 'qcow2',
    ): Promise<Snapshot<Host>> {
      const { id: instance, image, baseImageRef, disk } = shelved;
      const snapshot = await site.shelve(host, disk.path, { id: image }, { instance, baseImageRef, format });
      return { ...snapshot, shelved, shelvedOn: host };
    },
    /** Returns what `quarry explain` reports about the snapshot's deduplication. */
    async explain(snapshot: Snapshot): Promise<string> {
      await until(() => isRecorded(snapshot));
      return (await snapshot.shelvedOn.run('explain', snapshot.id)).out;
    },
    /** Waits until the snapshot is ready with two complete replicas, and returns the size of the larger one. */
    async awaitReady(snapshot: Snapshot): Promise<number> {
      const listProblems = async () =>
        (await listReplicas(snapshot)).map(({ state, isPartial, reason }) => ({ state, isPartial, reason }));
      const complete = { state: 'complete', isPartial: false, reason: '' };
      await expect.poll(listProblems, LONG_POLL).toEqual([complete, complete]);
      const findUnready = async () => {
        const { snapshots } = await seeder.client.call(showShelved);
        return snapshots.filter(({ image }) => image === snapshot.id).map(({ unready }) => unready);
      };
      await expect.poll(findUnready, LONG_POLL).toEqual([undefined]);
      return Math.max(...(await listReplicas(snapshot)).map(({ wantedBytes }) => wantedBytes));
    },
    /** Makes the seeder poll Glance, and waits until no daemon lists these images. */
    async awaitForgotten(...images: readonly { readonly id: string }[]): Promise<void> {
      const ids = images.map(({ id }) => id);
      await seeder.client.call(listNow);
      for (const { client } of listMembers())
        await until(async () => (await client.call(listImages, {})).every(({ image }) => !ids.includes(image)));
    },
    /** Like `unshelve`, but also checks that the disk was prepared. */
    async expectPrepared(host: SiteHost, snapshot: SiteSnapshot): Promise<void> {
      const before = await countPrepared(host.node());
      await unshelve(host, snapshot);
      await expect
        .poll(() => countPrepared(host.node()), { message: `${snapshot.id} on ${host.name}` })
        .toBe(before + 1);
    },
  };
}

/** Whether the shelving host has finished processing the upload. */
async function isRecorded({ id, shelvedOn }: Snapshot): Promise<boolean> {
  return (await shelvedOn.node().client.call(listFetches, {})).some(
    ({ image, via }) => image === id && via === 'shelve',
  );
}
