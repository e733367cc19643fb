// Counts the requests of an unshelve against a failing Glance store, using real daemons, a real Glance and real Nova code.
import { evictPacks } from '@quarry/daemon';
import { until } from '@quarry/rig';
import { changeDisk, createDisk, startSite } from '@quarry/rig/openstack';
import { expect, onTestFinished, test } from 'vitest';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { startHoldingProxy, type HoldingProxy } from './support/holding-proxy.ts';
import { startUnshelveHosts } from './support/site-steps.ts';

const MIB = 2 ** 20;
/** The pauses between requests double from 0.25 s to this. */
const MAX_PAUSE_MS = 15_000;
/** The budget is ten times the default `--gateway-stall`, or 300 s. That covers 24 pauses. */
const MAX_REQUESTS = 25;

describeWithOpenStack('an unshelve whose changed blocks exist only in a failing Glance store', () => {
  test('spends one retry budget on the preparation and on the download that follows it', async () => {
    await using site = await startSite({ daemons: 'in-process' });
    const proxy = await startHoldingProxy(site.glance.url);
    onTestFinished(() => proxy.stop());
    const options = { glanceUrl: proxy.url, flags: ['--gateway-stall', '30s'] };
    const { seeder, shelving, host, publish, shelve } = await startUnshelveHosts(site, options);
    const disk = await createDisk(site.root, 16 * MIB, [1, 2]);
    const snapshot = await shelve(await changeDisk(disk, [4, 4]), await publish(disk, 'community'));
    await shelving.stop();
    const maxBytes = 3 * MIB;
    await until(async () => (await seeder.client.call(evictPacks, { maxBytes })).keptBytes <= maxBytes);

    const isData = ({ url, headers }: HoldingProxy['requests'][number]): boolean =>
      url === `/v2/images/${snapshot.id}/file` && headers.range !== `bytes=${snapshot.imageBytes}-`;
    const countRequests = (): number => proxy.requests.filter(isData).length;
    proxy.fail(isData);
    let failure: unknown;
    site.unshelve(host, snapshot).then(
      () => (failure = 'none'),
      (error: unknown) => (failure = error),
    );
    for (let skipped = 0; skipped <= MAX_REQUESTS && failure === undefined; skipped += 1) {
      await until(() => countRequests() > skipped || failure !== undefined);
      site.cluster.skip(MAX_PAUSE_MS);
    }
    expect(countRequests()).toBeGreaterThan(1);
    expect(countRequests()).toBeLessThanOrEqual(MAX_REQUESTS);
    expect(String(failure)).toContain('Corrupt image download');
  });
});
