// A host that has only the compressed form of an image shelves an instance of it.
import { join } from 'node:path';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { listImages, showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { createGlanceClient } from '../glance/glance-client.ts';
import { readAccessLog, readsOfImageData } from '../openstack/access-log.ts';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { startCloud } from '../openstack/start-cloud.ts';
import type { Cloud } from '../openstack/start-cloud.ts';
import { encodeImage } from '../oracle/disk-files.ts';
import { MIB } from '../oracle/model.ts';
import { startSeeder } from '../oracle/start-seeder.ts';
import { createCluster } from './support/cluster.ts';
import type { Cluster } from './support/cluster.ts';
import { knows, startGatewayNode } from './support/gateway-node.ts';
import type { GatewayNode } from './support/gateway-node.ts';
import { until } from './support/until.ts';

const original = { sizeMib: 16, extents: [{ offset: 0, bytes: 8 * MIB, pattern: 2 }] };
const change = { offset: 7 * MIB, bytes: 2 * MIB, pattern: 3 };
const used = { sizeMib: 64, extents: [...original.extents, change] };

describeWithOpenStack('a snapshot whose original has a guest view', () => {
  let services: Cluster;
  let cloud: Cloud;
  let [image, snapshot]: [Buffer, Buffer] = [Buffer.alloc(0), Buffer.alloc(0)];

  beforeAll(async () => {
    services = await createCluster();
    cloud = await startCloud({ dir: services.root });
    image = await encodeImage(original, 'compressed', join(services.root, 'scratch'));
    snapshot = await encodeImage(used, 'qcow2', join(services.root, 'scratch'));
  });
  afterAll(async () => {
    await cloud?.stop();
    await services?.stop();
  });

  const presentBytes = async (node: GatewayNode): Promise<number> =>
    (await node.client.call(showStatus)).store.presentBytes;
  const download = async ({ url }: GatewayNode, id: string): Promise<Buffer> => {
    const answer = await fetch(`${url}/v2/images/${id}/file`, { headers: { 'x-auth-token': cloud.alice.token } });
    return Buffer.from(await answer.arrayBuffer());
  };

  async function openCluster(seederFlags: readonly string[]) {
    const cluster = await createCluster();
    onTestFinished(() => cluster.stop());
    const seeder = await startSeeder(cluster, cloud, seederFlags);
    const start = async (name: string): Promise<GatewayNode> => {
      const flags = ['--bootstrap', seeder.address, '--trust', seeder.id];
      return await startGatewayNode(cluster, name, cloud.glance.url, flags);
    };
    const [shelving, other] = await Promise.all([start('shelving'), start('other')]);
    for (const node of [shelving, other]) await until(async () => (await node.client.call(showStatus)).members === 3);

    const shelve = async (visibility: 'public' | 'private') => {
      const owner = visibility === 'public' ? cloud.nova : cloud.alice;
      const record = { name: 'linux', diskFormat: 'qcow2', bytes: image, more: { visibility } } as const;
      const { id: base } = await cloud.as(owner).createImage(record);
      await seeder.seed(base, { getsView: true });
      await download(shelving, base);
      const before = await presentBytes(shelving);
      const more = { base_image_ref: base, visibility: 'private' };
      const upload = { name: 'web-shelved', diskFormat: 'qcow2', bytes: snapshot, more } as const;
      const { id } = await createGlanceClient(shelving.url, cloud.alice.token).createImage(upload);
      await knows(shelving, [id]);
      return { base, id, storedBytes: async () => (await presentBytes(shelving)) - before };
    };
    const deleteAndUnshelve = async ({ base, id }: Record<'base' | 'id', string>): Promise<void> => {
      await createGlanceClient(other.url, cloud.nova.token).delete(base);
      for (const { call } of [seeder.client(), shelving.client])
        await until(async () => !(await call(listImages, {})).some((listed) => listed.image === base));
      expect((await download(other, id)).equals(snapshot)).toBe(true);
      expect(readsOfImageData(await readAccessLog(cloud.glance), id).filter(({ status }) => status < 300)).toEqual([]);
    };
    return { seeder, shelve, deleteAndUnshelve };
  }

  test('takes the space of the changes, outlives a public original, and shares nothing with a private one', async () => {
    const { seeder, shelve, deleteAndUnshelve } = await openCluster([]);
    const shelved = await shelve('public');
    expect(await shelved.storedBytes()).toBeLessThanOrEqual(1.2 * change.bytes);
    const isOnSeeder = async (): Promise<boolean> =>
      (await seeder.client().call(listImages, {})).some(
        (listed) => listed.image === shelved.id && (listed.localBytes ?? 0) >= 9 * MIB,
      );
    await until(isOnSeeder);
    await deleteAndUnshelve(shelved);

    const before = (await seeder.client().call(showStatus)).store.presentBytes;
    await seeder.seed(shelved.id, { getsView: true });
    expect((await seeder.client().call(showStatus)).store.presentBytes).toBe(before);

    expect(await (await shelve('private')).storedBytes()).toBeGreaterThanOrEqual(9 * MIB);
  });

  test('is completed on its host if no seeder keeps it', async () => {
    const { shelve, deleteAndUnshelve } = await openCluster(['--held-size', '1KiB']);
    const shelved = await shelve('public');
    await until(async () => (await shelved.storedBytes()) >= 9 * MIB);
    await deleteAndUnshelve(shelved);
  });
});
