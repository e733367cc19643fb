// Records the same requests against Glance and against the gateway. Only request IDs and dates may differ.
import { createCluster, startGatewayNode, startGlanceSeeder, type Cluster, type GatewayNode } from '@quarry/rig';
import { startCloud, startNovaClient, type Cloud, type NovaClient } from '@quarry/rig/openstack';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { startRecorder, type Recorder } from '../openstack/recording/start-recorder.ts';
import { runScenario, type ScenarioResult } from '../openstack/scenarios/run-scenario.ts';
import { scenarios } from '../openstack/scenarios/scenarios.ts';
import { showMetrics } from '@quarry/daemon';

const imageSizeCap = 2_000_000;

describeWithOpenStack("gateway responses compared with Glance's", () => {
  let cloud: Cloud;
  let nova: NovaClient;
  let cluster: Cluster;
  let node: GatewayNode;
  let toGlance: Recorder;
  let throughQuarry: Recorder;

  beforeAll(async () => {
    cluster = await createCluster({ daemons: 'in-process' });
    const dir = cluster.root;
    const glanceConfig = `[DEFAULT]\nimage_size_cap = ${imageSizeCap}\n`;
    [cloud, nova] = await Promise.all([startCloud({ dir, glanceConfig }), startNovaClient(dir)]);
    const account = { token: cloud.nova.token, flags: ['--raw-images', 'false'] };
    const { joining } = await startGlanceSeeder(cluster, cloud.glance.url, account);
    node = await startGatewayNode(cluster, 'node', cloud.glance.url, joining);
    toGlance = await startRecorder(cloud.glance.url);
    throughQuarry = await startRecorder(node.url);
  });

  afterAll(async () => {
    await Promise.all([toGlance?.close(), throughQuarry?.close(), nova?.stop()]);
    await cluster?.stop();
    await cloud?.stop();
  });

  for (const scenario of scenarios) {
    test(scenario.title, async () => {
      const record = (recorder: Recorder): Promise<ScenarioResult> =>
        runScenario(scenario, { cloud, nova, recorder, dir: cluster.root, imageSizeCap });
      const straight = await record(toGlance);
      expect(straight.statuses).toBe(scenario.statuses);
      expect((await record(throughQuarry)).transcript).toEqual(straight.transcript);
    });
  }

  test('serves many of the compared downloads from cached chunks', async () => {
    const served = /^quarry_gateway_served_images_total\{served="(\w+)"\} (\d+)$/gm;
    const counts = new Map(
      (await node.client.call(showMetrics)).matchAll(served).map(([, how, n]) => [how, Number(n)]),
    );
    expect(counts.get('quarry')).toBeGreaterThan(15);
    expect(counts.get('interrupted') ?? 0).toBe(0);
  });
});
