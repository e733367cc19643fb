// Hosts that boot from the same new image at the same moment, each with Glance's permission.
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { describeWithGlance } from '../glance/describe-with-glance.ts';
import { createGlanceClient } from '../glance/glance-client.ts';
import { startGlance } from '../glance/start-glance.ts';
import type { Glance } from '../glance/start-glance.ts';
import { readAccessLog, readsOfImageData } from '../openstack/access-log.ts';
import { makeBytes } from '../openstack/scenarios/made-bytes.ts';
import { showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { createCluster } from './support/cluster.ts';
import type { Cluster } from './support/cluster.ts';
import { startGatewayNode } from './support/gateway-node.ts';
import type { GatewayNode } from './support/gateway-node.ts';
import { until } from './support/until.ts';

const IMAGE_BYTES = 32 * 2 ** 20;

describeWithGlance('a new image that three hosts want at once', () => {
  let cluster: Cluster;
  let glance: Glance;
  let nodes: readonly GatewayNode[];

  beforeAll(async () => {
    cluster = await createCluster();
    glance = await startGlance({ dir: join(cluster.root, 'glance') });
    // With an origin budget, the others wait longer before one of them replaces the reader: this machine may be busy.
    const patient = ['--origin-reads', '8'];
    const first = await startGatewayNode(cluster, 'first', glance.url, patient);
    const joining = ['--bootstrap', first.address, ...patient];
    const others = ['second', 'third'].map((name) => startGatewayNode(cluster, name, glance.url, joining));
    nodes = [first, ...(await Promise.all(others))];
    for (const { client } of nodes) await until(async () => (await client.call(showStatus)).members === 3);
  });

  afterAll(async () => {
    await cluster?.stop();
    await glance?.stop();
  });

  test('leaves Glance once, and lies on each host once', async () => {
    const bytes = makeBytes('new', IMAGE_BYTES);
    const { id } = await createGlanceClient(glance.url).createImage({ name: 'new', diskFormat: 'raw', bytes });
    const reads = nodes.map(async ({ url }) => {
      const answer = await fetch(`${url}/v2/images/${id}/file`);
      return bytes.equals(Buffer.from(await answer.arrayBuffer()));
    });
    expect(await Promise.all(reads)).toEqual([true, true, true]);
    expect(readsOfImageData(await readAccessLog(glance), id)).toMatchObject([{ status: 200 }]);
    for (const node of nodes) expect((await node.client.call(showStatus)).store.presentBytes).toBe(IMAGE_BYTES);
  });
});
