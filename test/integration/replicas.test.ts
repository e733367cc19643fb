// Hosts that shelved an instance and died, or are about to leave: what other hosts need to bring the instance back.
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { describeWithGlance } from '../glance/describe-with-glance.ts';
import { createGlanceClient } from '../glance/glance-client.ts';
import { startGlance } from '../glance/start-glance.ts';
import type { Glance } from '../glance/start-glance.ts';
import { readAccessLog, readsOfImageData } from '../openstack/access-log.ts';
import { makeBytes } from '../openstack/scenarios/made-bytes.ts';
import { createCluster, runQuarry } from './support/cluster.ts';
import type { Cluster, Member } from './support/cluster.ts';
import { until } from './support/until.ts';
import { knows, startGatewayNode } from './support/gateway-node.ts';
import type { GatewayNode } from './support/gateway-node.ts';
import { showStatus } from '../../packages/daemon/src/control/control-api.ts';

const IMAGE_BYTES = 4 * 2 ** 20;

describeWithGlance('an instance that was shelved on a host that is gone', () => {
  let cluster: Cluster;
  let glance: Glance;
  let seeder: Member;
  let killed: GatewayNode;
  let usual: GatewayNode;
  let other: GatewayNode;
  const presentBytes = async (node: Member): Promise<number> => (await node.client.call(showStatus)).store.presentBytes;
  const sentByGlance = async (id: string): Promise<number> =>
    readsOfImageData(await readAccessLog(glance), id).reduce((sum, { answerBytes }) => sum + answerBytes, 0);
  const shelve = async (node: GatewayNode, name: string): Promise<{ readonly id: string; readonly bytes: Buffer }> => {
    const bytes = makeBytes(name, IMAGE_BYTES);
    return { ...(await createGlanceClient(node.url).createImage({ name, diskFormat: 'raw', bytes })), bytes };
  };
  const expectOn = async (node: GatewayNode, { id, bytes }: Awaited<ReturnType<typeof shelve>>): Promise<void> => {
    const data = await fetch(`${node.url}/v2/images/${id}/file`);
    expect(data.status).toBe(200);
    expect(bytes.equals(Buffer.from(await data.arrayBuffer()))).toBe(true);
  };

  beforeAll(async () => {
    cluster = await createCluster();
    glance = await startGlance({ dir: join(cluster.root, 'glance') });
    // Without Keystone an image has no owner, and a gateway gives it this domain.
    const origin = ['--origin', 'glance', '--origin-url', glance.url];
    seeder = await cluster.startSeeder([], origin);
    const start = (name: string): Promise<GatewayNode> =>
      startGatewayNode(cluster, name, glance.url, ['--bootstrap', seeder.address, '--trust', seeder.id]);
    [killed, usual, other] = await Promise.all([start('killed'), start('usual'), start('other')]);
    for (const node of [killed, usual, other])
      await until(async () => (await node.client.call(showStatus)).members === 4);
  });

  afterAll(async () => {
    await cluster?.stop();
    await glance?.stop();
  });

  test('comes from the seeder that has signed the offer, if no other host has a copy', async () => {
    const image = await shelve(killed, 'copied');
    await knows(seeder, [image.id]);
    expect(await presentBytes(seeder)).toBe(IMAGE_BYTES);
    expect(await presentBytes(other)).toBe(0);
    await killed.kill();
    await expectOn(other, image);
    expect(await sentByGlance(image.id)).toBe(0);
  });

  test('comes from the seeder when the host was drained', async () => {
    const image = await shelve(usual, 'evacuated');
    await knows(usual, [image.id]);
    const drained = await runQuarry(['drain', '--json', '--socket', join(usual.directory, 'control.sock')]);
    expect(JSON.parse(drained.out)).toMatchObject({ isSafe: true });
    await usual.kill();
    await expectOn(other, image);
    expect(await sentByGlance(image.id)).toBe(0);
  });
});
