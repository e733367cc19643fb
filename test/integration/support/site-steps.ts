// Steps and assertions that the tests of shelved instances share.
import { showStatus } from '@quarry/daemon';
import { basePathOf, hasSigned, readMetric, until, type Member, type Seeder } from '@quarry/rig';
import { asFileSystem, compressibleBytes, convertDisk, createRawDisk } from '@quarry/rig/openstack';
import type {
  NovaHost,
  ShelveOptions,
  Site,
  SiteHost,
  SiteHostOptions,
  SiteImage,
  SiteSnapshot,
} from '@quarry/rig/openstack';
import { expect } from 'vitest';

/**
 * The gateway passes images smaller than 1 MiB through without caching them, so the compressed base image must be
 * larger than that.
 */
const BASE_BYTES = 3 * 2 ** 20;
/**
 * The extra 512 bytes make the disk end in the middle of a chunk. The seeder must then create a new pack for the last
 * chunk of a qcow2 file's raw image.
 */
const CHANGED_BYTES = 2 ** 20 + 512;

interface BaseImage extends SiteImage {
  /** The contents as the guest sees them. */
  readonly bytes: Buffer;
}

/** Publishes a small compressed image. */
export async function publishBase(site: Site, visibility: 'community' | 'shared' = 'community'): Promise<BaseImage> {
  const bytes = asFileSystem(compressibleBytes(BASE_BYTES));
  return {
    ...(await site.publish(await createRawDisk(site.root, bytes), { format: 'compressed', visibility })),
    bytes,
  };
}

/** Shelves a new instance whose guest has appended data to the image. */
export async function shelveInstance(
  site: Site,
  host: NovaHost,
  base: BaseImage,
  options?: ShelveOptions,
): Promise<SiteSnapshot> {
  const disk = await createRawDisk(site.root, Buffer.concat([base.bytes, compressibleBytes(CHANGED_BYTES)]));
  return await site.shelve(host, disk, base, options);
}

/** Writes a base file as Nova does, without adding any of its data to Quarry's cache. */
export function addBaseFile({ instances }: NovaHost, { id, path }: SiteImage): Promise<void> {
  return convertDisk(path, 'raw', basePathOf(instances, id));
}

export function countPrepared(node: Member): Promise<number> {
  return readMetric(node, 'quarry_unshelve_disks_total{result="prepared"}');
}

/** Unshelves the instance, checks that its disk was prepared and is correct, and deletes the instance. */
export async function expectPrepared(
  site: Site,
  host: SiteHost,
  snapshot: SiteSnapshot,
  diskBytes = 4 * BASE_BYTES,
): Promise<void> {
  const before = await countPrepared(host.node());
  await site.unshelve(host, snapshot, { diskBytes });
  await expect.poll(() => countPrepared(host.node()), { message: `${snapshot.id} on ${host.name}` }).toBe(before + 1);
  await host.deleteInstance(snapshot.instance);
}

/** Starts a seeder, a host that only shelves, and a host that prepares disks. */
export async function startUnshelveHosts(site: Site, options?: SiteHostOptions) {
  // Keep a single replica, so that the unshelving host does not receive the snapshot in advance.
  const seeder = await site.startSeeder({ flags: ['--shelved-replicas=1'] });
  const [shelving, host] = await Promise.all([
    site.startHost('shelving', { hasWriter: false }),
    site.startHost('unshelving', options),
  ]);
  return {
    seeder,
    shelving,
    host,
    /** Resolves once the seeder has the image and its raw image. */
    async publish(this: void, disk: string, visibility: 'community' | 'shared'): Promise<SiteImage> {
      const image = await site.publish(disk, { visibility });
      await seeder.seed(image.id, { getsRawImage: true });
      return image;
    },
    /** Resolves once the snapshot and its raw image are signed. */
    async shelve(this: void, disk: string, base: SiteImage): Promise<SiteSnapshot> {
      const snapshot = await site.shelve(shelving, disk, base);
      await hasSigned(shelving.node(), [snapshot.id]);
      await until(() => seeder.hasRawImage(snapshot.id));
      return snapshot;
    },
  };
}

/** Skips the time that a new seeder gives hosts to reconnect, before it replicates snapshots from the store. */
export async function skipReconnectTime(site: Site, seeder: Seeder, hosts: number): Promise<void> {
  await until(async () => (await seeder.client.call(showStatus)).members === hosts + 1);
  site.cluster.skip(15_000);
}
