import { createCluster, runInProcess, startGatewayNode, startGlanceSeeder, until } from '@quarry/rig';
import { summaryPaths, type RunningSummary } from '@quarry/summaries';
import { expect, onTestFinished, test } from 'vitest';
import { showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { query } from '../../packages/daemon/src/control/control-call.ts';
import { explainFetch, listFetches } from '../../packages/daemon/src/features/explain/index.ts';
import { startHoldingProxy } from './support/holding-proxy.ts';
import { newImage, startSmallGlance } from './support/small-glance.ts';

const LONG_POLL = { timeout: 60_000, interval: 100 };

test('status, the console and explain show that a download waits for a seeder', async () => {
  const image = newImage(2);
  const glance = await startSmallGlance([image]);
  onTestFinished(() => glance.stop());
  const proxy = await startHoldingProxy(glance.url);
  onTestFinished(() => proxy.stop());
  const cluster = await createCluster({ daemons: 'in-process' });
  onTestFinished(() => cluster.stop());
  const seeder = await startGlanceSeeder(cluster, proxy.url);
  const node = await startGatewayNode(cluster, 'node', glance.url, seeder.joining);
  await until(async () => (await node.client.call(showStatus)).tracker?.isFallback === false);

  const hold = proxy.hold((path) => path.endsWith('/file'));
  const downloading = fetch(`${node.url}/v2/images/${image.id}/file`, { headers: { 'x-auth-token': 'any' } });
  const transfers = () => seeder.member().client.call(query<readonly RunningSummary[]>(summaryPaths.transfers));
  const waiting = [{ image: image.id, via: 'gateway', isAwaitingSeeder: true }];
  await expect.poll(transfers, LONG_POLL).toMatchObject(waiting);
  expect((await node.client.call(showStatus)).activity.downloads).toMatchObject(waiting);
  const { out } = await runInProcess(['status', '--data', seeder.directory]);
  expect(out).toContain('1 download on other hosts waiting for a seeder');
  hold[Symbol.dispose]();

  expect(image.bytes.equals(await (await downloading).bytes())).toBe(true);
  await expect.poll(() => node.client.call(listFetches, {}), LONG_POLL).toMatchObject([{ isOk: true }]);
  const { timeline } = await node.client.call(explainFetch, { rest: image.id });
  expect(timeline).toContainEqual(expect.objectContaining({ what: 'waiting for the seeder' }));
});
