// Tests the gateway in front of a real Glance and Keystone. Callers must be able to download exactly what Glance
// allows.
import { randomBytes } from 'node:crypto';
import { mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import {
  createCluster,
  hasSigned,
  startGatewayNode,
  startGlanceSeeder,
  type Cluster,
  type GatewayNode,
  type Seeder,
} from '@quarry/rig';
import { startCloud, type Cloud } from '@quarry/rig/openstack';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';

describeWithOpenStack("access to an image in a node's cache", () => {
  let cluster: Cluster;
  let cloud: Cloud;
  let node: GatewayNode;
  let seeder: Seeder;
  const data = randomBytes(3 * 2 ** 20);

  beforeAll(async () => {
    cluster = await createCluster({ daemons: 'in-process' });
    await mkdir(join(cluster.root, 'cloud'));
    const policy = join(cluster.root, 'policy.yaml');
    // An image named `locked` is visible, but only an administrator can download it.
    await writeFile(policy, `"download_image": "role:admin or not 'locked':%(name)s"\n`);
    const glanceConfig = `[oslo_policy]\npolicy_file = ${policy}\n`;
    cloud = await startCloud({ dir: join(cluster.root, 'cloud'), glanceConfig });
    const account = { token: cloud.nova.token, flags: ['--raw-images', 'false'] };
    seeder = await startGlanceSeeder(cluster, cloud.glance.url, account);
    node = await startGatewayNode(cluster, 'node', cloud.glance.url, seeder.joining);
  });
  afterAll(async () => {
    await cluster?.stop();
    await cloud?.stop();
  });

  /** Returns 'image' if the response contains the image data, and the HTTP status otherwise. */
  const download = async (id: string, token?: string): Promise<number | 'image'> => {
    const headers = token === undefined ? {} : { 'X-Auth-Token': token };
    const response = await fetch(`${node.url}/v2/images/${id}/file`, { headers });
    return data.equals(await response.bytes()) ? 'image' : response.status;
  };
  const cacheImageOfAlice = async (name: string): Promise<string> => {
    const { id } = await cloud.as(cloud.alice).createImage({ name, diskFormat: 'raw', bytes: data });
    await seeder.seed(id, { getsRawImage: false });
    expect(await download(id, cloud.nova.token)).toBe('image');
    await hasSigned(node, [id]);
    return id;
  };

  test('serves a cached private image only to the project that owns it', async () => {
    const id = await cacheImageOfAlice('mine');
    expect(await download(id, cloud.alice.token)).toBe('image');
    expect(await download(id, cloud.bob.token)).toBe(404);
    expect(await download(id)).toBe(401);
    expect(await download(id, 'no-token-of-anybody')).toBe(401);
  });

  test('refuses a cached image that Glance allows the caller to see but not to download', async () => {
    const id = await cacheImageOfAlice('locked');
    expect((await cloud.as(cloud.alice).getImage(id)).status).toBe('active');
    expect(await download(id, cloud.alice.token)).toBe(403);
  });

  test('refuses a cached image after it is deactivated', async () => {
    const id = await cacheImageOfAlice('off');
    await cloud.as(cloud.alice).deactivate(id);
    expect(await download(id, cloud.alice.token)).toBe(403);
  });
});
