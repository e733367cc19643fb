// Tests that instances shelved before Quarry was installed become ready in a cloud that is one host group.
import { until } from '@quarry/rig';
import { expect, test } from 'vitest';
import { showMetrics, showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { describeWithGlance } from '../glance/describe-with-glance.ts';
import { startReplicaSite } from './support/replica-site.ts';

describeWithGlance('snapshots created before Quarry was installed', () => {
  test('reads a snapshot of each format from the store once, and later prepares its disk without a seeder', async () => {
    const site = await startReplicaSite();
    const base = await site.publish('community');
    const snapshots = [];
    for (const format of ['qcow2', 'compressed', 'raw'] as const)
      snapshots.push(await site.shelve('without Quarry', base, format));
    const seeder = await site.startSeeder('seeder', ['--watch', '1m', '--single-group']);
    const [first, second] = [await site.startHost('a', seeder.joining), await site.startHost('b', seeder.joining)];
    for (const host of [first, second]) await until(async () => (await host.countCompleteReplicas()) === 3);
    const { client } = seeder.member();
    await until(async () => (await client.call(showStatus)).readiness?.readySnapshots === 3);
    expect((await client.call(showStatus)).readiness).toMatchObject({ snapshots: 3, storeBytes: 0 });

    await seeder.kill();
    await second.node().kill();
    for (const snapshot of snapshots) {
      await site.expectPrepared(first, snapshot);
      expect((await site.countStoreBytes(snapshot)) / snapshot.imageBytes).toBeCloseTo(1); // includes the header reads
    }
  });

  test("takes the base image's blocks from the base file that Nova created", async () => {
    const site = await startReplicaSite();
    const base = await site.publish('community');
    const snapshot = await site.shelve('without Quarry', base, 'qcow2');
    const seeder = await site.startSeeder('seeder', ['--watch', '1m', '--single-group']);
    const host = await site.startHost('host', seeder.joining);
    await host.addBaseFile(base);
    await until(async () => (await host.countCompleteReplicas()) === 1);
    const { client } = seeder.member();
    await until(async () => (await client.call(showStatus)).readiness?.readySnapshots === 1);
    const sentBytes = Number(/^quarry_sent_uncompressed_bytes_total (\d+)$/m.exec(await client.call(showMetrics))?.[1]);
    expect(sentBytes).toBeLessThan(base.bytes.length);
    await site.expectPrepared(host, snapshot);
  });
});
