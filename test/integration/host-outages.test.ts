// Every seeder must report the hosts on which Quarry is not helping Nova, in its status, doctor output, console and
// metrics.
import { join } from 'node:path';
import { createCluster, findFreePort, type Cluster, type Member } from '@quarry/rig';
import { silentLogger } from '@quarry/runtime';
import { summaryPaths } from '@quarry/summaries';
import type { ClusterSummary } from '@quarry/summaries';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { CACHE_TOPIC, createWarnings, PASSTHROUGH_TOPIC } from '../../packages/daemon/src/common/warnings.ts';
import { startDaemon } from '../../packages/daemon/src/compose.ts';
import { showHealth, showMetrics, showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { query } from '../../packages/daemon/src/control/control-call.ts';
import { loadConfig } from '../../packages/daemon/src/load-config.ts';

let cluster: Cluster;
let first: Member;
let second: Member;
const startSeeder = (name: string, ...flags: string[]) =>
  cluster.startSeeder([], ['--drain', '0s', ...flags], { name });
const startNode = () => cluster.startNode('node', ['--bootstrap', first.address], { hasOwnProcess: true });
const statusText = async ({ directory }: Member): Promise<string> =>
  (await cluster.run('status', '--verbose', '--data', directory)).out.replaceAll(/\s+/g, ' ');

beforeEach(async () => {
  cluster = await createCluster({ daemons: 'in-process' });
  first = await startSeeder('first');
  second = await startSeeder('second', '--bootstrap', first.address);
});
afterEach(() => cluster.stop());

/**
 * Returns what a seeder reports about a peer. All test daemons share one host name, so the warnings include peer IDs.
 */
async function viewOf({ client }: Member, peer: string) {
  const { outages } = await client.call(showStatus);
  const { findings } = await client.call(showHealth);
  const { members } = await client.call(query<ClusterSummary>(summaryPaths.cluster));
  return {
    kind: outages.find((outage) => outage.peer === peer)?.kind,
    checks: findings.filter(({ message }) => message.includes(peer)).map(({ check }) => check),
    state: members.find((member) => member.peer === peer)?.state,
    metric: /^quarry_host_(absent|passthrough)/m.exec(await client.call(showMetrics))?.[0],
  };
}

async function expectOnBoth(peer: string, view: object): Promise<void> {
  for (const seeder of [first, second]) await expect.poll(() => viewOf(seeder, peer), { interval: 250 }).toEqual(view);
}

const HEALTHY = { checks: [], state: 'ok' };
const ABSENT = { kind: 'absent-node', checks: ['absent'], state: 'silent', metric: 'quarry_host_absent' };
const PASSTHROUGH = {
  checks: ['passthrough-hosts'],
  state: 'passthrough',
  metric: 'quarry_host_passthrough',
};

test('seeders report a frozen, crashed or stopped node until it returns or is removed', async () => {
  let node = await startNode();
  await expectOnBoth(node.id, HEALTHY);
  node.process.signal('SIGSTOP');
  await expectOnBoth(node.id, ABSENT).finally(() => node.process.signal('SIGCONT'));
  await expectOnBoth(node.id, HEALTHY);
  await node.kill();
  await expectOnBoth(node.id, ABSENT);
  node = await startNode();
  await expectOnBoth(node.id, HEALTHY);
  await node.kill('SIGTERM');
  await expectOnBoth(node.id, ABSENT);

  await Promise.all([first.kill('SIGTERM'), second.kill('SIGTERM')]);
  first = await startSeeder('first');
  const text = await statusText(first);
  expect(text).not.toContain('is healthy');
  expect(text.match(/1 \w+ is offline/g)).toEqual(['1 host is offline', '1 seeder is offline']);
  second = await startSeeder('second', '--bootstrap', first.address);
  await expectOnBoth(node.id, ABSENT);

  await cluster.run('hosts', 'remove', node.id, '--data', first.directory);
  await expectOnBoth(node.id, { checks: [] });
  for (const seeder of [first, second]) expect(await statusText(seeder)).not.toMatch(/absent|offline|banned/);
});

test('a node in passthrough mode is reported both locally and by the seeders until it serves Nova again', async () => {
  const metricsListen = `127.0.0.1:${await findFreePort()}`;
  const flags = {
    'node.dataDirectory': join(cluster.root, 'node'),
    'network.listen': '/ip4/127.0.0.1/tcp/0',
    'network.bootstrap': first.address,
    'network.clusterKeyFile': cluster.keyFile,
    'control.metricsListen': metricsListen,
  };
  const warnings = createWarnings({ logger: silentLogger });
  const node = await startDaemon(loadConfig({ flags }), { role: 'node', logger: silentLogger, warnings });
  const ownView = async () => ({
    hasFinding: (await node.call(showHealth)).findings.some(({ message }) => message === 'the cause'),
    healthz: await (await fetch(`http://${metricsListen}/healthz`, { headers: { connection: 'close' } })).text(),
  });
  try {
    for (const [kind, topic] of Object.entries({ gateway: PASSTHROUGH_TOPIC, cache: CACHE_TOPIC })) {
      warnings.set(topic, 'the cause');
      await expectOnBoth(node.nodeId, { ...PASSTHROUGH, kind });
      expect(await ownView()).toEqual({ hasFinding: true, healthz: expect.stringContaining('is in passthrough mode') });
      expect(await statusText(first)).toContain(
        "warning: 1 host is in passthrough mode and only forwards Nova's requests to Glance",
      );
      warnings.set(topic, undefined);
      expect(await ownView()).toEqual({ hasFinding: false, healthz: 'ready\n' });
    }
    await expectOnBoth(node.nodeId, HEALTHY);
  } finally {
    await node.close();
  }
});
