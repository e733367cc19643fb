// Tests uploads through real daemons: what is stored, and what happens if the daemon is killed during an upload.
import { once } from 'node:events';
import http from 'node:http';
import {
  awaitListed,
  createCluster,
  findFreePort,
  hasSigned,
  startGatewayNode,
  startGlanceSeeder,
  type Cluster,
  type Member,
} from '@quarry/rig';
import { afterEach, beforeEach, describe, expect, onTestFinished, test } from 'vitest';
import { startUploadGlance, type UploadGlance } from '../../packages/gateway/test/upload/support/upload-glance.ts';
import { blocks } from '../../packages/gateway/test/upload/support/upload-gateway.ts';
import { uploadLikeNova, type RawResponse } from '../../packages/gateway/test/upload/support/upload-like-nova.ts';
import { startSmallGlance } from './support/small-glance.ts';

const MIB = 2 ** 20;
const DATA = Buffer.concat([Buffer.from('QFI\xfb', 'latin1'), ...blocks(8 * MIB)]);

describe('an upload through a daemon', () => {
  let glance: UploadGlance;
  let cluster: Cluster;
  let port: number;

  beforeEach(async () => {
    glance = await startUploadGlance();
    cluster = await createCluster();
    port = await findFreePort();
  });

  afterEach(async () => {
    await cluster.stop();
    await glance.stop();
  });

  const start = (...flags: string[]): Promise<Member> =>
    cluster.startNode('host', ['--gateway', `127.0.0.1:${port}`, '--glance', glance.url, ...flags]);

  const nova = (requestId: string): Record<string, string> => ({
    'User-Agent': 'python-glanceclient',
    'X-OpenStack-Request-ID': requestId,
  });
  const show = async (id: string, requestId: string): Promise<unknown> =>
    (await fetch(`http://127.0.0.1:${port}/v2/images/${id}`, { headers: nova(requestId) })).json();
  const put = (id: string, requestId: string): Promise<RawResponse> =>
    uploadLikeNova({
      url: `http://127.0.0.1:${port}`,
      path: `/v2/images/${id}/file`,
      headers: nova(requestId),
      bytes: [DATA],
    });

  test('stores the image both in Glance and as chunks in the cache', async () => {
    const host = await start();
    const { id } = glance.add();
    expect((await put(id, 'req-1')).status).toBe(204);
    expect(glance.data.get(id)?.equals(DATA)).toBe(true);
    await awaitListed(host, [id]); // a busy host finishes caching after it responds
  });

  test('rejects the remainder of an upload that was interrupted when the previous daemon was killed', async () => {
    const host = await start();
    const { id } = glance.add({ instance_uuid: 'vm', disk_format: 'qcow2' });
    await show(id, 'req-1');
    const reading = new Promise<void>((resolve) => {
      glance.puts = [
        async (scene) => {
          await scene.read(MIB);
          resolve();
        },
        (scene) => scene.take(),
      ];
    });
    const headers = nova('req-1');
    const request = http.request(`http://127.0.0.1:${port}/v2/images/${id}/file`, { method: 'PUT', headers });
    const broken = once(request, 'error');
    request.write(DATA.subarray(0, 4 * MIB));
    await reading;
    await host.kill();
    await broken;
    await start();
    expect((await put(id, 'req-1')).status).toBe(502);
    expect(glance.data.size).toBe(0);
    await show(id, 'req-2');
    expect((await put(id, 'req-2')).status).toBe(204);
    await show(id, 'req-2');
  });
});

test('serves the data stored in Glance if an upload was modified between the host and Glance', async () => {
  const change = (bytes: Buffer): Buffer => bytes.fill('changed', 3 * MIB, 3 * MIB + 7);
  const glance = await startSmallGlance([], change);
  onTestFinished(() => glance.stop());
  const cluster = await createCluster();
  onTestFinished(() => cluster.stop());
  const seeder = await startGlanceSeeder(cluster, glance.url);
  const host = await startGatewayNode(cluster, 'host', glance.url, seeder.joining);
  const id = glance.queueSnapshot();
  const url = `${host.url}/v2/images/${id}/file`;
  const headers = { 'x-auth-token': 'token' };
  const download = async (): Promise<Buffer> => Buffer.from(await (await fetch(url, { headers })).arrayBuffer());
  const inGlance = change(Buffer.from(DATA));

  expect((await fetch(url, { method: 'PUT', headers, body: DATA })).status).toBe(204);
  await awaitListed(host, [id]);
  expect((await download()).equals(inGlance)).toBe(true);
  await seeder.seed(id, { getsRawImage: false });
  expect((await download()).equals(inGlance)).toBe(true);
  await hasSigned(host, [id]);
  expect(await seeder.countSigned()).toMatchObject({ offered: 0 });
});
