// Tests that instances shelved before Quarry was installed become ready in a cloud that is one host group.
import { showStatus } from '@quarry/daemon';
import { readMetric, until } from '@quarry/rig';
import { startSite } from '@quarry/rig/openstack';
import { expect, test } from 'vitest';
import { describeWithGlance } from '../glance/describe-with-glance.ts';
import { addBaseFile, expectPrepared, publishBase, shelveInstance, skipReconnectTime } from './support/site-steps.ts';

const flags = ['--watch', '1m', '--single-group'];

describeWithGlance('snapshots created before Quarry was installed', () => {
  test('reads a snapshot of each format from the store once, and later prepares its disk without a seeder', async () => {
    await using site = await startSite({ daemons: 'in-process' });
    const [base, stock] = [await publishBase(site), await site.createStockHost()];
    const snapshots = [];
    for (const format of ['qcow2', 'compressed', 'raw'] as const)
      snapshots.push(await shelveInstance(site, stock, base, { format }));
    const seeder = await site.startSeeder({ flags });
    const [first, second] = [await site.startHost('a'), await site.startHost('b')];
    await skipReconnectTime(site, seeder, 2);
    for (const host of [first, second]) await until(async () => (await host.countCompleteReplicas()) === 3);
    const readReadiness = async () => (await seeder.client.call(showStatus)).readiness;
    await expect.poll(readReadiness).toMatchObject({ snapshots: 3, readySnapshots: 3, storeBytes: 0 });

    await seeder.kill('SIGTERM');
    await second.node().kill('SIGTERM');
    for (const snapshot of snapshots) {
      await expectPrepared(site, first, snapshot);
      expect((await site.countStoreBytes(snapshot)) / snapshot.imageBytes).toBeCloseTo(1); // includes the header reads
    }
  });

  test("takes the base image's blocks from the base file that Nova created", async () => {
    await using site = await startSite({ daemons: 'in-process' });
    const base = await publishBase(site);
    const stock = await site.createStockHost();
    const snapshot = await shelveInstance(site, stock, base);
    await addBaseFile(stock, base);
    const seeder = await site.startSeeder({ flags });
    const host = await site.startHost('host', { instances: stock.instances });
    await skipReconnectTime(site, seeder, 1);
    await until(async () => (await host.countCompleteReplicas()) === 1);
    await until(async () => (await seeder.client.call(showStatus)).readiness?.readySnapshots === 1);
    expect(await readMetric(seeder, 'quarry_sent_uncompressed_bytes_total')).toBeLessThan(base.bytes.length);
    await expectPrepared(site, host, snapshot);
  });
});
