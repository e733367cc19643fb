// Tests unshelves while seeders are down, using real daemons, a real Glance and real Nova code.
import { join } from 'node:path';
import { evictPacks, showStatus } from '@quarry/daemon';
import { readMetric, until } from '@quarry/rig';
import { startSite } from '@quarry/rig/openstack';
import { expect, test } from 'vitest';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { addBaseFile, expectPrepared, publishBase, shelveInstance } from './support/site-steps.ts';

describeWithOpenStack('shelved snapshots in each format', () => {
  test('prepares disks on any host while one of two seeders is up, and on the replica hosts while both are down', async () => {
    await using site = await startSite();
    const first = await site.startSeeder({ name: 'first' });
    const second = await site.startSeeder({ name: 'second' });
    const [shelving, keeping] = await Promise.all([site.startHost('shelving'), site.startHost('keeping')]);
    await until(async () => (await shelving.node().client.call(showStatus)).members === 4);
    const base = await publishBase(site, 'community');
    const privateBase = await publishBase(site, 'shared');
    for (const seeder of [first, second]) await seeder.seed(base.id, { getsRawImage: true });
    await site.boot(shelving, base);
    const awaitReplicas = async (count: number): Promise<void> => {
      for (const host of [shelving, keeping]) await until(async () => (await host.countCompleteReplicas()) === count);
    };
    const countSeederBytes = () =>
      Promise.all([first, second].map((seeder) => readMetric(seeder, 'quarry_origin_egress_bytes_total')));
    const snapshots = [await shelveInstance(site, shelving, base)];
    await awaitReplicas(1);
    // Both hosts now have the base image. They derive a compressed snapshot's raw image from its qcow2 file, without
    // the seeders.
    const sentBefore = await countSeederBytes();
    for (const format of ['compressed', 'raw'] as const)
      snapshots.push(await shelveInstance(site, shelving, base, { format }));
    await awaitReplicas(3);
    expect(await countSeederBytes()).toEqual(sentBefore);
    const ofPrivateBase = await shelveInstance(site, shelving, privateBase);
    await awaitReplicas(4);

    const other = await site.startHost('other');
    await first.kill();
    await until(async () => (await second.member().client.call(showStatus)).members === 4);
    for (const snapshot of snapshots) await expectPrepared(site, other, snapshot);

    // Simulate a full cache, which evicts everything that is not pinned.
    const { client } = keeping.node();
    const { cachedBytes } = (await client.call(showStatus)).cache;
    await site.novaOn(keeping).download(base.id, join(site.root, 'download'));
    expect((await client.call(showStatus)).cache.cachedBytes).toBeGreaterThan(cachedBytes);
    await until(async () => (await client.call(evictPacks, { maxBytes: cachedBytes })).keptBytes <= cachedBytes);

    // Simulate a power failure after which each host restarts in isolation. No host has the private base image.
    await Promise.all([second, shelving.node(), keeping.node(), other.node()].map((daemon) => daemon.kill()));
    await addBaseFile(keeping, base);
    await keeping.start();
    for (const snapshot of [...snapshots, ofPrivateBase]) await expectPrepared(site, keeping, snapshot);
    await keeping.node().kill();
    await shelving.start();
    for (const snapshot of snapshots) await expectPrepared(site, shelving, snapshot);
    expect(await site.countStoreBytes(...snapshots, ofPrivateBase)).toBe(0);
  });
});
