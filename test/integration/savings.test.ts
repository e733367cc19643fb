// Compares the savings that a seeder reports with Glance's access log.
import { join } from 'node:path';
import { showMetrics } from '@quarry/daemon';
import { until } from '@quarry/rig';
import { startSite } from '@quarry/rig/openstack';
import { formatBytes } from '@quarry/runtime';
import { savingsOf, summaryPaths, type ClusterSavings } from '@quarry/summaries';
import { expect, test } from 'vitest';
import { query } from '../../packages/daemon/src/control/control-call.ts';
import { describeWithGlance } from '../glance/describe-with-glance.ts';
import { expectPrepared, publishBase, shelveInstance, skipReconnectTime } from './support/site-steps.ts';

describeWithGlance('savings', () => {
  test('are the difference between what stock Nova would read and what Glance sent, even after a ban', async () => {
    await using site = await startSite({ daemons: 'in-process' });
    const [base, golden] = [await publishBase(site), await publishBase(site, 'shared')];
    const old = await shelveInstance(site, await site.createStockHost(), base);
    const seeder = await site.startSeeder({ flags: ['--watch', '1m', '--single-group'] });
    const host = await site.startHost('a');
    await skipReconnectTime(site, seeder, 1);
    const { client, directory } = seeder;
    const run = async (...args: string[]) => (await site.cluster.run(...args, '--data', directory)).out;
    const download = ({ id }: typeof base) => site.novaOn(host).download(id, join(site.root, 'download'));
    const expectRequested = async (requestedBytes: number) => {
      const error = async () => {
        const { week } = (await client.call(query<{ savings: ClusterSavings }>(summaryPaths.overview))).savings;
        const ratio = week.sentBytes / (await site.countStoreBytes(base, golden, old));
        return { requestedBytes: week.requestedBytes, isWithinOnePercent: Math.abs(ratio - 1) < 0.01 };
      };
      await expect.poll(error, { interval: 500 }).toEqual({ requestedBytes, isWithinOnePercent: true });
    };

    await until(async () => (await host.countCompleteReplicas()) === 1);
    await expectRequested(0);
    expect(await run('status')).toMatch(/^Week +Nova requested 0 B, and the store sent (.*): \1 extra$/m);

    // The store has sent all of the snapshot and its base image, so the prepared disk saves nothing.
    await expectPrepared(site, host, old);
    await expectRequested(old.imageBytes + base.imageBytes);
    await download(golden);
    for (let count = 0; count < 3; count += 1) await download(base);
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
    expect((await host.run('status')).out).not.toContain('saved');
  });
});
