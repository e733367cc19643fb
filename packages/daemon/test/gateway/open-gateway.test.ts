import { createHash, randomBytes } from 'node:crypto';
import { mkdtemp, rm } from 'node:fs/promises';
import http from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createDownloadTable } from '@quarry/download/history';
import type { ImageService } from '@quarry/gateway';
import { createLifecycle, silentLogger, systemClock } from '@quarry/runtime';
import type { LogFields } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { createWarnings } from '../../src/common/warnings.ts';
import { loadConfig } from '../../src/load-config.ts';
import { createMetrics } from '../../src/metrics/metrics.ts';
import { openGateway } from '../../src/gateway/open-gateway.ts';
import type { StartingGateway } from '../../src/gateway/open-gateway.ts';

const ID = '7f2f0b1c-5d41-4f5c-9a51-0d9a6a9d1b2e';
const BYTES = randomBytes(8 * 2 ** 20);

const clusterLimit = {
  originLimit: () => Infinity,
  openOriginRead: () => Promise.reject(new Error('no standby is running')),
};

/**
 * Opens the gateway of a node that is still starting, in front of a fake Glance with one image. `probed` resolves once
 * Glance has authorized a download.
 */
async function starting(flags: Record<string, string> = {}): Promise<{
  readonly gateway: StartingGateway;
  readonly url: string;
  readonly probed: Promise<void>;
}> {
  const probed = Promise.withResolvers<void>();
  const os_hash_value = createHash('sha512').update(BYTES).digest('hex');
  const record = {
    id: ID,
    status: 'active',
    size: BYTES.length,
    visibility: 'public',
    os_hash_algo: 'sha512',
    os_hash_value,
  };
  const glance = http.createServer((request, response) => {
    if (request.headers.range === undefined)
      return void response.end(request.url?.endsWith('/file') ? BYTES : JSON.stringify(record));
    response.writeHead(416).end();
    probed.resolve();
  });
  await new Promise<void>((resolve) => glance.listen(0, '127.0.0.1', resolve));
  const directory = await mkdtemp(join(tmpdir(), 'quarry-gateway-'));
  onTestFinished(async () => {
    glance.closeAllConnections();
    glance.close();
    await rm(directory, { recursive: true });
  });
  const glanceUrl = `http://127.0.0.1:${(glance.address() as AddressInfo).port}`;
  const config = loadConfig({
    flags: { 'node.dataDirectory': directory, 'gateway.listen': '127.0.0.1:0', 'gateway.glance': glanceUrl, ...flags },
  });
  let port: unknown;
  const logger = { ...silentLogger, info: (_: string, fields?: LogFields) => void (port ??= fields?.port) };
  const gateway = await openGateway(config, { clock: systemClock, logger, warnings: createWarnings({ logger }) });
  if (!gateway) throw new Error('the gateway was not opened');
  return { gateway, url: `http://127.0.0.1:${String(port)}/v2/images/${ID}`, probed: probed.promise };
}

test('the gateway responds while its node is starting, and serves waiting downloads once the node is up', async () => {
  const { gateway, url, probed } = await starting();
  expect((await fetch(url)).status).toBe(200);
  const download = fetch(`${url}/file`).then((response) => response.arrayBuffer());
  await probed;
  const images: Pick<ImageService, 'open'> = {
    open: async () => ({
      bytes: (async function* () {
        yield BYTES;
      })(),
      isFromCluster: true,
      isSigned: true,
      recycle() {},
    }),
  };
  const lifecycle = createLifecycle();
  const downloads = createDownloadTable({ clock: systemClock });
  await gateway.begin(
    { images: images as ImageService, metrics: createMetrics(), downloads, findShare: () => Infinity, clusterLimit },
    lifecycle,
  );
  expect(Buffer.from(await download).equals(BYTES)).toBe(true);
  await gateway.giveUp(); // no effect once the node has started
  expect((await fetch(url)).status).toBe(200);
  await lifecycle.close();
  expect(downloads.running()).toEqual([]);
  expect(downloads.recent()).toMatchObject([{ image: ID, isOk: true, bytesBySource: { local: BYTES.length } }]);
  await expect(fetch(url)).rejects.toThrow();
});

test('closes the gateway if its node fails to start', async () => {
  const { gateway, url, probed } = await starting();
  const download = fetch(`${url}/file`);
  download.catch(() => {});
  await probed;
  await gateway.giveUp();
  await expect(download).rejects.toThrow();
  await expect(fetch(url)).rejects.toThrow();
});

test('serves downloads from Glance while the node is waiting for its disk', async () => {
  const { gateway, url, probed } = await starting();
  onTestFinished(() => gateway.giveUp());
  const download = fetch(`${url}/file`).then((response) => response.bytes());
  await probed;
  gateway.stopWaiting();
  expect(Buffer.from(await download).equals(BYTES)).toBe(true);
});

test('a download that began before the node started continues under the cluster-wide Glance read limit', async () => {
  const { gateway, url } = await starting({ 'limits.originBytesPerSecond': '1MiB/s' });
  gateway.stopWaiting();
  const answer = await fetch(`${url}/file`);
  let limitedBytes = 0;
  const images: Pick<ImageService, 'limit'> = {
    async *limit(bytes) {
      for await (const block of bytes) {
        limitedBytes += block.length;
        yield block;
      }
    },
  };
  const lifecycle = createLifecycle();
  onTestFinished(() => lifecycle.close());
  const parts = { metrics: createMetrics(), downloads: createDownloadTable({ clock: systemClock }), clusterLimit };
  await gateway.begin({ ...parts, images: images as ImageService, findShare: () => Infinity }, lifecycle);
  expect(Buffer.from(await answer.bytes()).equals(BYTES)).toBe(true);
  expect(limitedBytes).toBeGreaterThan(0);
});
