// Tests unshelves while seeders are down, using real daemons, a real Glance and real Nova code.
import { until, type Member } from '@quarry/rig';
import { expect, test } from 'vitest';
import { evictPacks, showMetrics, showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { startReplicaSite } from './support/replica-site.ts';

/** Returns the bytes of image data that a seeder has sent to nodes. */
async function countSentBytes({ client }: Member): Promise<number> {
  return Number(/^quarry_origin_egress_bytes_total (\d+)$/m.exec(await client.call(showMetrics))?.[1]);
}

describeWithOpenStack('shelved snapshots in each format', () => {
  test('prepares disks on any host while one of two seeders is up, and on the replica hosts while both are down', async () => {
    const site = await startReplicaSite();
    const first = await site.startSeeder('first');
    const second = await site.startSeeder('second', first.joining);
    const joining = [...first.joining, ...second.joining];
    const [shelving, keeping] = await Promise.all([
      site.startHost('shelving', joining),
      site.startHost('keeping', joining),
    ]);
    await until(async () => (await shelving.node().client.call(showStatus)).members === 4);
    const base = await site.publish('community');
    const privateBase = await site.publish('shared');
    for (const seeder of [first, second]) await seeder.seed(base.id, { getsRawImage: true });
    await site.boot(shelving, base);
    const awaitReplicas = async (count: number): Promise<void> => {
      for (const host of [shelving, keeping]) await until(async () => (await host.countCompleteReplicas()) === count);
    };
    const countSeederBytes = () => Promise.all([first, second].map((seeder) => countSentBytes(seeder.member())));
    const snapshots = [await site.shelve(shelving, base, 'qcow2')];
    await awaitReplicas(1);
    // Both hosts now have the base image. They derive a compressed snapshot's raw image from its qcow2 file, without
    // the seeders.
    const sentBefore = await countSeederBytes();
    for (const format of ['compressed', 'raw'] as const) snapshots.push(await site.shelve(shelving, base, format));
    await awaitReplicas(3);
    expect(await countSeederBytes()).toEqual(sentBefore);
    const ofPrivateBase = await site.shelve(shelving, privateBase, 'qcow2');
    await awaitReplicas(4);

    const other = await site.startHost('other', joining);
    await first.kill();
    await until(async () => (await second.member().client.call(showStatus)).members === 4);
    for (const snapshot of snapshots) await site.expectPrepared(other, snapshot);

    // Simulate a full cache, which evicts everything that is not pinned.
    const { client } = keeping.node();
    const { cachedBytes } = (await client.call(showStatus)).cache;
    await site.download(keeping, base);
    expect((await client.call(showStatus)).cache.cachedBytes).toBeGreaterThan(cachedBytes);
    await until(async () => (await client.call(evictPacks, { maxBytes: cachedBytes })).keptBytes <= cachedBytes);

    // Simulate a power failure after which each host restarts in isolation. No host has the private base image.
    await Promise.all([second, shelving.node(), keeping.node(), other.node()].map((daemon) => daemon.kill()));
    await keeping.addBaseFile(base);
    await keeping.startAgain();
    for (const snapshot of [...snapshots, ofPrivateBase]) await site.expectPrepared(keeping, snapshot);
    await keeping.node().kill();
    await shelving.startAgain();
    for (const snapshot of snapshots) await site.expectPrepared(shelving, snapshot);
    for (const snapshot of [...snapshots, ofPrivateBase]) expect(await site.countStoreBytes(snapshot)).toBe(0);
  });
});
