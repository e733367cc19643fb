import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { ImageRecord, ImageRef } from '@quarry/content';
import { createLifecycle, silentLogger } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { diskImage } from '../../../image/test/support/any-image.ts';
import { ingestPrivate } from '../../../image/test/support/private-images.ts';
import { createPublisher } from '../../../image/test/support/publisher.ts';
import { createTestNode, ingestBytes } from '../../../image/test/support/test-node.ts';
import { startNode } from '../../../network/test/nodes.ts';
import { askWasPublic, servePublicHistory } from '../../src/images/public-history.ts';

const bytes = diskImage(2, 1);

/** Starts a server of the public history with a certificate for `role`, and a host that takes it for a seeder. */
async function start(role: 'seeder' | 'node' = 'seeder') {
  const server = createTestNode();
  const [network, host] = [await startNode({}, { role }), await startNode()];
  await host.dial(network.peerId, network.addresses());
  const dataDirectory = await mkdtemp(join(tmpdir(), 'quarry-history-'));
  const lifecycle = createLifecycle();
  onTestFinished(async () => {
    await lifecycle.close();
    await rm(dataDirectory, { recursive: true });
  });
  const trust = { keys: [server.signer.publicKey] };
  const noteDeletion = await servePublicHistory({ ...server, network, trust, dataDirectory }, lifecycle);
  const asking = { network: host, swarm: { seedersFor: () => [network.peerId] }, logger: silentLogger };
  return {
    server,
    wasPublic: (image: ImageRef) => askWasPublic(asking, image, new AbortController()),
    retire: async (record: ImageRecord) => {
      noteDeletion(record.ref, [record]);
      await server.catalog.removeRecords(record.ref);
    },
  };
}

test('confirms a public image both before and after it is retired', async () => {
  const { server, wasPublic, retire } = await start();
  const { record } = await ingestBytes(server, bytes);
  expect(await wasPublic(record.ref)).toBe(true);
  await retire(record);
  expect(await wasPublic(record.ref)).toBe(true);
});

test('does not confirm a private image, either before or after it is retired', async () => {
  const { server, wasPublic, retire } = await start();
  const { record } = await ingestPrivate(server, 'golden', bytes);
  expect(await wasPublic(record.ref)).toBe(false);
  await retire(record);
  expect(await wasPublic(record.ref)).toBe(false);
});

test('does not confirm an image whose public record was not signed with the cluster key', async () => {
  const { server, wasPublic, retire } = await start();
  const { record } = await ingestBytes({ ...server, signer: createPublisher() }, bytes);
  expect(await wasPublic(record.ref)).toBe(false);
  await retire(record);
  expect(await wasPublic(record.ref)).toBe(false);
});

test('does not trust a confirmation from a host without a seeder certificate', async () => {
  const { server, wasPublic } = await start('node');
  const { record } = await ingestBytes(server, bytes);
  expect(await wasPublic(record.ref)).toBe(false);
});
