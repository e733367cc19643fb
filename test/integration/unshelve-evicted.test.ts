// Tests unshelves whose changed blocks exist only in Glance, using real daemons, a real Glance and real Nova code.
import { lstat } from 'node:fs/promises';
import { evictPacks } from '@quarry/daemon';
import { basePathOf, findMissingForFuse, readMetric, until, type Member } from '@quarry/rig';
import { changeDisk, createDisk, startSite } from '@quarry/rig/openstack';
import { expect, test } from 'vitest';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { describeIf } from '../setup/describe-with.ts';
import { addBaseFile, countPrepared, startUnshelveHosts } from './support/site-steps.ts';

const MIB = 2 ** 20;
const DISK_MIB = 64;
const BASE_MIB = 4;
const CACHE_MIB = 12;

describeWithOpenStack('an unshelve', () => {
  describeIf(findMissingForFuse(), 'with changed blocks that exist only in Glance', () => {
    test('prepares the disk from one read of the snapshot, with a lazy base file if the changes fit in the cache', async () => {
      await using site = await startSite({ daemons: 'in-process', hasFuse: true });
      const hosts = await startUnshelveHosts(site, { flags: [`--cache-size=${CACHE_MIB}MiB`] });
      const { host } = hosts;
      const [seeder, node] = [hosts.seeder.member(), host.node()];
      const disk = await createDisk(site.root, DISK_MIB * MIB, [1, BASE_MIB]);
      const base = await hosts.publish(disk, 'community');
      // Simulate a base file that Nova created before Quarry was installed, so the host's cache has none of the base
      // image.
      await addBaseFile(host, base);
      const shelve = async (changedMiB: number) => ({
        snapshot: await hosts.shelve(await changeDisk(disk, [1 + BASE_MIB, changedMiB]), base),
        changedMiB,
      });
      const instances = [await shelve(CACHE_MIB / 2), await shelve(2 * CACHE_MIB)];
      await hosts.shelving.stop();
      const maxBytes = (BASE_MIB + 1) * MIB;
      await until(async () => (await seeder.client.call(evictPacks, { maxBytes })).keptBytes <= maxBytes);

      const countStoreBytes = (member: Member) => readMetric(member, 'quarry_origin_egress_bytes_total');
      const seederBytes = await countStoreBytes(seeder);
      for (const { snapshot, changedMiB } of instances) {
        const bytesBefore = await countStoreBytes(node);
        await site.unshelve(host, snapshot);
        const storeBytes = (await countStoreBytes(node)) - bytesBefore;
        expect(storeBytes).toBeGreaterThanOrEqual(changedMiB * MIB);
        expect(storeBytes).toBeLessThanOrEqual(snapshot.imageBytes);
        expect((await lstat(basePathOf(host.instances, snapshot.id))).isSymbolicLink()).toBe(changedMiB < CACHE_MIB);
      }
      await expect.poll(() => countPrepared(node)).toBe(instances.length);
      await expect
        .poll(() => readMetric(node, 'quarry_slow_unshelves_total{cause="not-ready"}'))
        .toBe(instances.length);
      expect(await readMetric(seeder, 'quarry_pins{owner="lazy"}')).toBe(1);
      expect((await countStoreBytes(seeder)) - seederBytes).toBeLessThan(MIB);
      expect((await node.client.call(evictPacks, {})).keptBytes).toBeLessThan(CACHE_MIB * MIB);
    });
  });
});
