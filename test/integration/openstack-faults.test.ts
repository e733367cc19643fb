// A real Glance crashes or hangs while the gateway proxies its responses. The gateway must never return corrupt data or
// leave a request hanging.
import { randomUUID } from 'node:crypto';
import { get } from 'node:http';
import type { IncomingMessage } from 'node:http';
import {
  createCluster,
  hasSigned,
  startGatewayNode,
  startGlanceSeeder,
  until,
  type Cluster,
  type GatewayNode,
} from '@quarry/rig';
import { startCloud, type Cloud } from '@quarry/rig/openstack';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { showStatus } from '@quarry/daemon';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { createHttpCaller } from '../openstack/http-caller.ts';
import { makeBytes } from '../openstack/scenarios/make-bytes.ts';

const STALL_MS = 60_000;
/** Exceeds the total size of the buffers between Glance and a client that is not reading. */
const LARGE_BYTES = 48 * 2 ** 20;

describeWithOpenStack('gateway during Glance failures', () => {
  let cluster: Cluster;
  let cloud: Cloud;
  let node: GatewayNode;
  const small = makeBytes('small', 1_500_000);
  const large = Buffer.concat(
    Array.from({ length: LARGE_BYTES / 2 ** 20 }, (_, i) => makeBytes(`large ${i}`, 2 ** 20)),
  );

  beforeAll(async () => {
    cluster = await createCluster({ daemons: 'in-process' });
    cloud = await startCloud({ dir: cluster.root });
    node = await startGatewayNode(cluster, 'node', cloud.glance.url, ['--gateway-stall', `${STALL_MS / 1000}s`]);
  });

  afterAll(async () => {
    await cluster?.stop();
    await cloud?.stop();
  });

  const makeImage = async (bytes: Uint8Array): Promise<string> => {
    const image = { name: randomUUID(), diskFormat: 'raw', bytes, more: { visibility: 'private' } } as const;
    return (await cloud.as(cloud.alice).createImage(image)).id;
  };
  const headers = (): Record<string, string> => ({ 'x-auth-token': cloud.alice.token });
  /** Resolves once the response headers arrive, leaving the body unread. */
  const open = (id: string): Promise<IncomingMessage> =>
    new Promise((resolve, reject) => {
      get(`${node.url}/v2/images/${id}/file`, { headers: headers(), agent: false }, resolve).on('error', reject);
    });
  /** Skips the time for which the gateway keeps waiting for Glance. */
  const skipDuring = async (work: Promise<void>): Promise<void> => {
    let isOver = false;
    await Promise.all([work.finally(() => (isOver = true)), cluster.skipUntil(STALL_MS, () => isOver)]);
  };
  /** Reads as much of the body as arrives, and reports whether the response was complete. */
  const readAll = async (response: IncomingMessage): Promise<{ bytes: Buffer; isWhole: boolean }> => {
    const parts: Buffer[] = [];
    try {
      for await (const part of response) parts.push(part as Buffer);
    } catch {
      // Ignore an interrupted connection, because `response.complete` reports it.
    }
    return { bytes: Buffer.concat(parts), isWhole: response.complete };
  };
  const expectTruncated = async (response: IncomingMessage, right: Buffer): Promise<void> => {
    const { bytes, isWhole } = await readAll(response);
    expect(isWhole).toBe(false);
    expect(bytes.length).toBeLessThan(right.length);
    expect(bytes.equals(right.subarray(0, bytes.length))).toBe(true);
  };

  test('aborts a download when Glance dies midway, and serves the complete image after Glance restarts', async () => {
    const id = await makeImage(large);
    const response = await open(id);
    await cloud.glance.stop();
    await skipDuring(expectTruncated(response, large));
    await cloud.restartGlance();
    const { bytes, isWhole } = await readAll(await open(id));
    expect(isWhole && bytes.equals(large)).toBe(true);
  });

  test('aborts a download after ten times the stall timeout when Glance hangs midway', async () => {
    const bytes = Buffer.concat([large, small]);
    const response = await open(await makeImage(bytes));
    await cloud.glance.pause();
    await skipDuring(expectTruncated(response, bytes)).finally(() => cloud.glance.resume());
  });

  test('responds with 503 and a Content-Type, so that Nova retries, when Glance is unresponsive or down', async () => {
    const id = await makeImage(makeBytes('never', 1_200_000));
    const caller = createHttpCaller(node.url);
    const request = async (): Promise<void> => {
      const response = await caller.call('GET', `/v2/images/${id}/file`, { headers: headers() });
      expect(response.status).toBe(503);
      expect(response.headers['content-type']).toMatch(/^text\/plain/);
    };
    await cloud.glance.pause();
    await skipDuring(request());
    await cloud.glance.stop();
    await skipDuring(request());
    await cloud.restartGlance();
    caller.close();
    const { bytes, isWhole } = await readAll(await open(id));
    expect(isWhole && bytes.equals(makeBytes('never', 1_200_000))).toBe(true);
  });

  test('continues to serve a cached image when Glance dies after authorizing the read', async () => {
    const seeder = await startGlanceSeeder(cluster, cloud.glance.url, { token: cloud.nova.token });
    await node.kill('SIGTERM');
    node = await startGatewayNode(cluster, 'node', cloud.glance.url, seeder.joining);
    await until(async () => (await node.client.call(showStatus)).members === 2);
    const bytes = Buffer.concat([makeBytes('kept', 2 ** 20), large]);
    const id = await makeImage(bytes);
    await seeder.sign(id, node);
    await hasSigned(node, [id]);
    const response = await open(id);
    await cloud.glance.stop();
    const { bytes: read, isWhole } = await readAll(response);
    expect(isWhole && read.equals(bytes)).toBe(true);
  });
});
