// Compares the savings that a seeder reports with Glance's access log.
import { join } from 'node:path';
import { until } from '@quarry/rig';
import { formatBytes } from '@quarry/runtime';
import { savingsOf, summaryPaths, type ClusterSavings } from '@quarry/summaries';
import { expect, test } from 'vitest';
import { showMetrics } from '../../packages/daemon/src/control/control-api.ts';
import { query } from '../../packages/daemon/src/control/control-call.ts';
import { describeWithGlance } from '../glance/describe-with-glance.ts';
import { startReplicaSite } from './support/replica-site.ts';

describeWithGlance('savings', () => {
  test('are the difference between what stock Nova would read and what Glance sent, even after a ban', async () => {
    const site = await startReplicaSite();
    const [base, golden] = [await site.publish('community'), await site.publish('shared')];
    const old = await site.shelve('without Quarry', base, 'qcow2');
    const seeder = await site.startSeeder('seeder', ['--watch', '1m', '--single-group']);
    const host = await site.startHost('a', seeder.joining);
    const { client, directory } = seeder.member();
    const run = async (...args: string[]) =>
      (await site.cluster.run(...args, '--socket', join(directory, 'control.sock'))).out;
    const expectRequested = async (requestedBytes: number) => {
      const error = async () => {
        const { week } = (await client.call(query<{ savings: ClusterSavings }>(summaryPaths.overview))).savings;
        const sent = await Promise.all([base, golden, old].map(site.countStoreBytes));
        const ratio = week.sentBytes / sent.reduce((sum, bytes) => sum + bytes);
        return { requestedBytes: week.requestedBytes, isWithinOnePercent: Math.abs(ratio - 1) < 0.01 };
      };
      await expect.poll(error).toEqual({ requestedBytes, isWithinOnePercent: true });
    };

    await until(async () => (await host.countCompleteReplicas()) === 1);
    await expectRequested(0);
    expect(await run('status')).toMatch(/^Week +Nova requested 0 B, and the store sent (.*): \1 extra$/m);

    // The store has sent all of the snapshot and its base image, so the prepared disk saves nothing.
    await site.expectPrepared(host, old);
    await expectRequested(old.imageBytes + base.imageBytes);
    await site.download(host, golden);
    for (let count = 0; count < 3; count += 1) await site.download(host, base);
    const requestedBytes = old.imageBytes + golden.imageBytes + 4 * base.imageBytes;
    await expectRequested(requestedBytes);

    await run('ban', host.node().id, '--reason', 'broken', '--cluster');
    const status = JSON.parse(await run('status', '--json')) as { savings: ClusterSavings; offenders: unknown[] };
    const { week } = status.savings;
    expect(status.offenders).toHaveLength(1);
    expect(week).toEqual(savingsOf({ requestedBytes, sentBytes: week.sentBytes }));
    await expectRequested(requestedBytes);
    expect(await run('status')).toContain(
      `the store sent ${formatBytes(week.sentBytes)}: ${formatBytes(week.savedBytes)} saved`,
    );
    expect(await client.call(showMetrics)).toContain(
      `quarry_savings_bytes{period="week",figure="saved"} ${week.savedBytes}\n`,
    );
    expect(
      (await site.cluster.run('status', '--socket', join(host.node().directory, 'control.sock'))).out,
    ).not.toContain('saved');
  });
});
