// Tests where other hosts fetch a snapshot from after the host that shelved it has died.
import { join } from 'node:path';
import {
  awaitListed,
  createCluster,
  runInProcess,
  startGatewayNode,
  startGlanceSeeder,
  until,
  type Cluster,
  type GatewayNode,
  type Member,
} from '@quarry/rig';
import { createGlanceClient, readAccessLog, readsOfImageData, startGlance, type Glance } from '@quarry/rig/openstack';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { describeWithGlance } from '../glance/describe-with-glance.ts';
import { makeBytes } from '../openstack/scenarios/make-bytes.ts';
import { evictPacks, showMetrics, showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { showDistribution, showPins } from '../../packages/daemon/src/features/pins/api.ts';

const IMAGE_BYTES = 4 * 2 ** 20;

describeWithGlance('a snapshot whose shelving host is offline', () => {
  let cluster: Cluster;
  let glance: Glance;
  let seeder: Member;
  let other: GatewayNode;
  const presentBytes = async (node: Member): Promise<number> => (await node.client.call(showStatus)).cache.presentBytes;
  const sentByGlance = async (id: string): Promise<number> =>
    readsOfImageData(await readAccessLog(glance), id).reduce((sum, { responseBytes }) => sum + responseBytes, 0);
  const start = (name: string, ...flags: string[]): Promise<GatewayNode> =>
    startGatewayNode(cluster, name, glance.url, ['--bootstrap', seeder.address, ...flags], { hasOwnProcess: true });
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
    cluster = await createCluster({ daemons: 'in-process' });
    glance = await startGlance({ dir: join(cluster.root, 'glance') });
    const origin = ['--origin', 'glance', '--origin-url', glance.url, '--raw-images', 'false'];
    seeder = await cluster.startSeeder([], origin);
    other = await start('other');
    await until(async () => (await other.client.call(showStatus)).members === 2);
  });

  afterAll(async () => {
    await cluster?.stop();
    await glance?.stop();
  });

  test('is replicated to a host in another zone, which serves the snapshot until it is deleted', async () => {
    // Randomized placement considers two hosts besides `first`. Do not start a third, or `far` would sometimes not be
    // considered.
    const first = await start('first');
    const far = await start('far', '--zone', 'far');
    await until(async () => (await seeder.client.call(showStatus)).members === 4);
    const pinnedOn = async (): Promise<string[]> =>
      (await seeder.client.call(showPins)).pins.flatMap(({ host, state }) => (state === 'complete' ? host : [])).sort();
    const readiness = async () => (await seeder.client.call(showStatus)).readiness;
    const image = await shelve(first, 'web-shelved');
    await until(async () => (await pinnedOn()).length === 2);
    expect(await pinnedOn()).toEqual([first.id, far.id].sort());
    expect((await seeder.client.call(showDistribution)).images).toEqual([
      { image: image.id, cachedOn: [expect.any(Number), expect.any(Number)] },
    ]);

    await first.kill();
    await until(async () => (await seeder.client.call(showStatus)).members === 3);
    const caveat = expect.stringContaining('watch.everyMs');
    expect(await readiness()).toMatchObject({ snapshots: 1, readySnapshots: 1, storeBytes: 0, caveat });
    await expectOn(other, image);
    const metrics = await seeder.client.call(showMetrics);
    expect(metrics).toMatch(/^quarry_shelved_ready_snapshots 1$/m);
    expect(Number(/^quarry_sent_uncompressed_bytes_total (\d+)$/m.exec(metrics)?.[1])).toBeLessThan(IMAGE_BYTES / 4);
    expect(await sentByGlance(image.id)).toBe(0);

    await other.client.call(evictPacks, { maxBytes: 0 });
    await far.kill();
    await until(async () => (await readiness())?.readySnapshots === 0);
    const { out } = await runInProcess(['status', '--socket', join(seeder.directory, 'control.sock')]);
    expect(out).toMatch(
      /Shelved +0 of 1 snapshot can be unshelved without reading from a seeder or the Glance store\.\s+It\s+would\s+read\s+from\s+a\s+seeder's\s+cache/,
    );

    const again = await start('far', '--zone', 'far');
    await until(async () => (await pinnedOn()).length === 1);
    await createGlanceClient(other.url).delete(image.id);
    for (const host of [again, seeder]) await until(async () => (await presentBytes(host)) === 0);
    expect(await pinnedOn()).toEqual([]);
    await again.kill();
  });

  test('is unpinned after a deletion that bypassed the gateways, even if the seeder does not poll Glance', async () => {
    const own = await createCluster({ daemons: 'in-process' });
    onTestFinished(() => own.stop());
    const unwatching = await startGlanceSeeder(own, glance.url, { flags: ['--watch', '0s', '--drain', '0s'] });
    const node = await startGatewayNode(own, 'node', glance.url, unwatching.joining);
    const pinCount = async (): Promise<number> => (await node.client.call(showPins)).pins.length;
    const image = await shelve(node, 'deleted-shelved');
    await until(async () => (await pinCount()) === 1);
    // Restart the seeder, because a running seeder would query Glance again only after ten minutes.
    await unwatching.kill('SIGTERM');
    await createGlanceClient(glance.url).delete(image.id);
    await unwatching.start();
    for (const host of [node, unwatching.member()]) await until(async () => (await presentBytes(host)) === 0);
    expect(await pinCount()).toBe(0);
    await until(async () => (await unwatching.member().client.call(showStatus)).readiness?.snapshots === 0);
  });

  test('is served by the seeder that signed the offer if no other host has a replica', async () => {
    const killed = await start('killed');
    await until(async () => (await killed.client.call(showStatus)).members === 3);
    const image = await shelve(killed, 'copied');
    await awaitListed(seeder, [image.id]);
    expect(await presentBytes(seeder)).toBe(IMAGE_BYTES);
    expect(await presentBytes(other)).toBe(0);
    await killed.kill();
    await expectOn(other, image);
    expect(await sentByGlance(image.id)).toBe(0);
  });
});
