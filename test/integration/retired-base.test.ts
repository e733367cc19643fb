// Tests instances of a public image that the operator has deleted, with real daemons, a real Glance and Nova's own
// code.
import { stat } from 'node:fs/promises';
import { listImages, listNow, purgeImages, showStatus } from '@quarry/daemon';
import { hasSigned, readMetric, until, type Member } from '@quarry/rig';
import { createDisk, readAccessLog, readsOfImageData, startSite, writeToDisk } from '@quarry/rig/openstack';
import type { Site, SiteSnapshot } from '@quarry/rig/openstack';
import { expect, test } from 'vitest';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { countPrepared } from './support/site-steps.ts';

const MIB = 2 ** 20;
const DISK_MIB = 16;
const BASE_MIB = 8;
const CHANGED_MIB = 1;

async function countPresentBytes({ client }: Member): Promise<number> {
  return (await client.call(showStatus)).cache.presentBytes;
}

function waitUntilUnlisted({ client }: Member, id: string): Promise<unknown> {
  return until(async () => (await client.call(listImages, {})).every(({ image }) => image !== id));
}

/** Boots an instance from a public image on the host `home`. */
async function bootInstance(site: Site) {
  // Keep a single replica, so that no other host receives the image in advance.
  const seeder = await site.startSeeder({ flags: ['--shelved-replicas=1'] });
  const home = await site.startHost('home');
  const base = await site.publish(await createDisk(site.root, DISK_MIB * MIB, [1, BASE_MIB]));
  await seeder.seed(base.id, { getsRawImage: true });
  return { seeder, home, base, disk: await site.boot(home, base) };
}

describeWithOpenStack('retired base image', () => {
  test('stores only the changed blocks in snapshots and disks after their base image is deleted', async () => {
    await using site = await startSite({ daemons: 'in-process' });
    const { seeder, home, base, disk } = await bootInstance(site);
    const other = await site.startHost('other');
    const remove = async (id: string): Promise<void> => {
      await site.glance.delete(id);
      await seeder.member().client.call(listNow);
      for (const member of [seeder.member(), home.node(), other.node()]) await waitUntilUnlisted(member, id);
    };
    const shelve = async (): Promise<SiteSnapshot> => {
      await writeToDisk(disk, [4, CHANGED_MIB]);
      const shelved = await site.shelve(home, disk, base);
      await hasSigned(home.node(), [shelved.id]);
      await until(() => seeder.hasRawImage(shelved.id));
      return shelved;
    };

    const before = await shelve();
    await remove(base.id);
    await site.unshelve(other, before);
    // After this, no image references the base image's packs.
    await remove(before.id);
    await until(async () => (await countPresentBytes(seeder.member())) === 0);
    await seeder.kill('SIGTERM');
    await seeder.start();

    const after = await shelve();
    expect(await readMetric(home.node(), 'quarry_cache_stored_bytes')).toBeLessThan(2 * CHANGED_MIB * MIB);
    await site.unshelve(other, after);
    // Only `home` has the base file. The restarted seeder still knows that the image was public.
    const thin = await site.unshelve(home, after);
    expect((await stat(thin.path)).size).toBeLessThan((CHANGED_MIB + 1) * MIB);
    await expect.poll(() => countPrepared(home.node())).toBe(1);
    expect(await seeder.countSigned()).toEqual({ offered: 1, adopted: 0, chunked: 0 });
    await expect.poll(() => countPrepared(other.node())).toBe(2);
    const reads = readsOfImageData(await readAccessLog(site.glance));
    expect(reads.map(({ path }) => path)).toEqual([`/v2/images/${base.id}/file`]);

    await remove(after.id);
    await until(async () => (await countPresentBytes(home.node())) === BASE_MIB * MIB);
    for (const { client } of [home.node(), seeder.member()]) {
      await client.call(purgeImages, { what: 'all', isClusterWide: false });
      expect((await client.call(showStatus)).cache.packs).toBe(0);
    }
  });

  test('leaves no pack in a base file after a cluster-wide purge of its image', async () => {
    await using site = await startSite({ daemons: 'in-process' });
    const { seeder, home, base } = await bootInstance(site);
    expect(await countPresentBytes(home.node())).toBe(BASE_MIB * MIB);
    await seeder.client.call(purgeImages, { what: base.id, isClusterWide: true });
    await until(async () => (await countPresentBytes(home.node())) === 0);
  });
});
