// Unshelves while seeders are dead, with real daemons, a real Glance and Nova's own code.
import { expect, test } from 'vitest';
import { evictPacks, showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { startCopySite, type Snapshot } from './support/copy-site.ts';
import { until } from './support/until.ts';

describeWithOpenStack('a shelved snapshot in each format', () => {
  test('gets a prepared disk on any host with one of two seeders, and on its own hosts with none', async () => {
    const site = await startCopySite();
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
    const snapshots: Snapshot[] = [];
    for (const format of ['qcow2', 'compressed', 'raw'] as const)
      snapshots.push(await site.shelve(shelving, base, format));
    const ofPrivateBase = await site.shelve(shelving, privateBase, 'qcow2');
    for (const host of [shelving, keeping]) await until(async () => (await host.countWholeCopies()) === 4);

    // This host has no room for copies. The second seeder could otherwise move some to it when it takes over.
    const other = await site.startHost('other', [...joining, '--pin-size=1KiB']);
    await first.kill();
    await until(async () => (await second.member().client.call(showStatus)).members === 4);
    for (const snapshot of snapshots) await site.expectPrepared(other, snapshot);

    // A full cache evicts all that is not pinned.
    const { client } = keeping.node();
    const { cachedBytes } = (await client.call(showStatus)).cache;
    await site.download(keeping, base);
    expect((await client.call(showStatus)).cache.cachedBytes).toBeGreaterThan(cachedBytes);
    await until(async () => (await client.call(evictPacks, { maxBytes: cachedBytes })).keptBytes <= cachedBytes);

    // After a power cut, each host comes back alone. No host has the private base image.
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
