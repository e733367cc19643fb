// Tests instances of a public image that the operator has deleted, with real daemons, a real Glance and Nova's own
// code.
import { randomUUID } from 'node:crypto';
import { readFile, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { hasSigned, runToEnd, until, type Member } from '@quarry/rig';
import { expect, test } from 'vitest';
import { listImages, purgeImages, showMetrics, showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { listNow } from '../../packages/daemon/src/features/watch/api.ts';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { startUnshelveSite, writeRandom, type Shelved } from './support/unshelve-site.ts';

const MIB = 2 ** 20;
const DISK_MIB = 16;
const BASE_MIB = 8;
const CHANGED_MIB = 1;

async function readMetric({ client }: Member, name: string): Promise<number> {
  const lines = (await client.call(showMetrics)).split('\n');
  return Number(lines.find((line) => line.startsWith(`${name} `))?.split(' ')[1]);
}

async function countPresentBytes({ client }: Member): Promise<number> {
  return (await client.call(showStatus)).cache.presentBytes;
}

function waitUntilUnlisted({ client }: Member, id: string): Promise<unknown> {
  return until(async () => (await client.call(listImages, {})).every(({ image }) => image !== id));
}

/** Boots an instance from a public image on the host `home`. The site's `node` never receives that image. */
async function bootInstance() {
  const site = await startUnshelveSite({ nodeFlags: [] });
  const home = await site.startCompute('home', join(site.root, 'home-nova'));
  const path = join(site.root, 'base.qcow2');
  await runToEnd(['qemu-img', 'create', '-f', 'qcow2', path, `${DISK_MIB}M`]);
  await writeRandom(path, 1, BASE_MIB);
  const base = await site.publish(path, 'community');
  const disk = await home.compute.spawnDisk({ instance: randomUUID(), image: base });
  return { site, home: home.node, homeNova: home.compute, base, disk };
}

describeWithOpenStack('retired base image', () => {
  test('stores only the changed blocks in snapshots and disks after their base image is deleted', async () => {
    const { site, home, homeNova, base, disk } = await bootInstance();
    const { seeder, glance } = site;
    const remove = async (id: string): Promise<void> => {
      await glance.delete(id);
      await seeder.member().client.call(listNow);
      for (const member of [seeder.member(), home, site.node]) await waitUntilUnlisted(member, id);
    };
    const shelve = async (): Promise<Shelved> => {
      const path = join(site.root, randomUUID());
      await writeRandom(disk, 4, CHANGED_MIB);
      await runToEnd(['qemu-img', 'convert', '-O', 'qcow2', disk, path]);
      const shelved = await site.shelve(path, base, home);
      await hasSigned(home, [shelved.snapshot]);
      await until(() => seeder.hasRawImage(shelved.snapshot));
      return shelved;
    };

    const before = await shelve();
    await remove(base);
    await site.unshelve(before, DISK_MIB * MIB);
    // After this, no image references the base image's packs.
    await remove(before.snapshot);
    await until(async () => (await countPresentBytes(seeder.member())) === 0);
    await seeder.kill('SIGTERM');
    await seeder.start();

    const after = await shelve();
    expect(await readMetric(home, 'quarry_cache_stored_bytes')).toBeLessThan(2 * CHANGED_MIB * MIB);
    await site.unshelve(after, DISK_MIB * MIB);
    // Only `home` has the base file. The restarted seeder still knows that the image was public.
    const { path, ...unshelved } = after;
    const thin = await homeNova.unshelveDisk({ ...unshelved, diskBytes: DISK_MIB * MIB });
    await runToEnd(['qemu-img', 'compare', thin.path, path]);
    expect((await stat(thin.path)).size).toBeLessThan((CHANGED_MIB + 1) * MIB);
    expect(await readMetric(home, 'quarry_unshelve_disks_total{result="prepared"}')).toBe(1);
    expect(await seeder.countSigned()).toEqual({ offered: 1, adopted: 0, chunked: 0 });
    expect(await readMetric(site.node, 'quarry_unshelve_disks_total{result="prepared"}')).toBe(2);
    const reads = (await readFile(glance.logFile, 'utf8')).matchAll(/"GET \S+\/(\S+)\/file \S+" 20[06]/g);
    expect(Array.from(reads, ([, id]) => id)).toEqual([base]);

    await remove(after.snapshot);
    await until(async () => (await countPresentBytes(home)) === BASE_MIB * MIB);
    for (const { client } of [home, seeder.member()]) {
      await client.call(purgeImages, { what: 'all', isClusterWide: false });
      expect((await client.call(showStatus)).cache.packs).toBe(0);
    }
  });

  test('leaves no pack in a base file after a cluster-wide purge of its image', async () => {
    const { site, home, base } = await bootInstance();
    expect(await countPresentBytes(home)).toBe(BASE_MIB * MIB);
    await site.seeder.member().client.call(purgeImages, { what: base, isClusterWide: true });
    await until(async () => (await countPresentBytes(home)) === 0);
  });
});
