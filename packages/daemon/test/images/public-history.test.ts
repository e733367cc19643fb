import { createHash } from 'node:crypto';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { imageRef, publicScope, rawImageRef, type DedupScope, type ImageKey } from '@quarry/content';
import { ingestImage } from '@quarry/image';
import type { GlanceListing } from '@quarry/origin';
import { createLifecycle, silentLogger } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { TENANT_SCOPE } from '../../../image/test/support/private-images.ts';
import { createPublisher } from '../../../image/test/support/publisher.ts';
import { streamOf } from '../../../image/test/support/streams.ts';
import { createTestNode } from '../../../image/test/support/test-node.ts';
import { startNode } from '../../../network/test/nodes.ts';
import { askWasPublic, servePublicHistory } from '../../src/images/public-history.ts';

const IMAGE = imageRef('image');
const diskOf = (fill: number): Buffer => Buffer.alloc(3 * 65_536, fill).fill(0, 65_536, 2 * 65_536);
/** Seeders have stored this value for `diskOf(1)`. */
const FINGERPRINT = { rawBytes: 196_608, digest: '432f8d46206aaa9984ca015763d35a31c8c9c92e0b8d739d9688bd54f3882b5f' };

function keyOf(bytes: Buffer): ImageKey {
  const hash = { algorithm: 'sha256', value: createHash('sha256').update(bytes).digest('hex') } as const;
  return { ref: IMAGE, imageBytes: bytes.length, hash };
}

async function createDirectory(): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-history-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  return directory;
}

/** Starts a server of the public history with a certificate for `role`, and a host that takes it for a seeder. */
async function start({ role = 'seeder', directory }: { role?: 'seeder' | 'node'; directory?: string } = {}) {
  const server = createTestNode();
  const [network, host] = [await startNode({}, { role }), await startNode()];
  await host.dial(network.peerId, network.addresses());
  const dataDirectory = directory ?? (await createDirectory());
  const lifecycle = createLifecycle();
  onTestFinished(() => lifecycle.close());
  const trust = { keys: [server.signer.publicKey] };
  const inGlance: { privateImage?: Buffer | undefined } = {};
  const showMetadata = async (): Promise<GlanceListing> => {
    if (!inGlance.privateImage) throw new Error('HTTP 404');
    return { metadata: { ...keyOf(inGlance.privateImage), dedupScope: TENANT_SCOPE } } as GlanceListing;
  };
  const deps = { ...server, network, trust, dataDirectory, glance: { showMetadata } };
  const history = await servePublicHistory(deps, lifecycle);
  const asking = { network: host, swarm: { seedersFor: () => [network.peerId] }, logger: silentLogger };
  const { signal } = new AbortController();
  return {
    inGlance,
    dataDirectory,
    stop: () => lifecycle.close(),
    wasPublic: () => askWasPublic(asking, IMAGE, { signal }),
    /** Whether the seeder confirms any contents, or still remembers the ID after it was asked. */
    wasIdPublic: async () => (await askWasPublic(asking, IMAGE, { signal })) !== undefined || history.isRetired(IMAGE),
    /** Signs an image and its raw image, and resolves to a function that retires both. */
    sign: async (bytes: Buffer, dedupScope: DedupScope = publicScope, signer = server.signer) => {
      const key = keyOf(bytes);
      const node = { ...server, signer };
      const file = await ingestImage(node, {
        ...key,
        hash: undefined,
        expectedHash: key.hash,
        dedupScope,
        bytes: streamOf(bytes),
      });
      const raw = await ingestImage(node, {
        ref: rawImageRef(IMAGE),
        dedupScope,
        bytes: streamOf(bytes),
        rawImageOf: key,
      });
      return async (): Promise<void> => {
        await history.retire(IMAGE, [file.record, raw.record]);
        for (const { record } of [file, raw]) await server.catalog.removeRecords(record.ref);
      };
    },
  };
}

test('confirms the contents of a public image before and after it is retired, and after a restart', async () => {
  const { sign, wasPublic, stop, dataDirectory } = await start();
  const retire = await sign(diskOf(1));
  expect(await wasPublic()).toEqual(FINGERPRINT);
  await retire();
  expect(await wasPublic()).toEqual(FINGERPRINT);
  await stop();
  expect(await (await start({ directory: dataDirectory })).wasPublic()).toEqual(FINGERPRINT);
});

test.for([
  { what: 'a private image', scope: TENANT_SCOPE, signer: undefined },
  { what: 'a record that was not signed with the cluster key', scope: publicScope, signer: createPublisher() },
])('does not confirm $what, either before or after it is retired', async ({ scope, signer }) => {
  const { sign, wasIdPublic } = await start();
  const retire = await sign(diskOf(1), scope, signer);
  expect(await wasIdPublic()).toBe(false);
  await retire();
  expect(await wasIdPublic()).toBe(false);
});

test('does not trust a confirmation from a host without a seeder certificate', async () => {
  const { sign, wasPublic } = await start({ role: 'node' });
  await sign(diskOf(1));
  expect(await wasPublic()).toBeUndefined();
});

test('still confirms a public image that has become private', async () => {
  const { sign, wasPublic, inGlance } = await start();
  await (await sign(diskOf(1)))();
  inGlance.privateImage = diskOf(1);
  await (await sign(diskOf(1), TENANT_SCOPE))();
  expect(await wasPublic()).toEqual(FINGERPRINT);
});

test.for(['in Glance', 'signed', 'deleted'])('forgets an ID that a private image has reused (%s)', async (state) => {
  const { sign, wasIdPublic, inGlance } = await start();
  await (await sign(diskOf(1)))();
  if (state === 'in Glance') inGlance.privateImage = diskOf(2);
  const retire = state === 'in Glance' ? undefined : await sign(diskOf(2), TENANT_SCOPE);
  if (state === 'deleted') await retire?.();
  expect(await wasIdPublic()).toBe(false);
  inGlance.privateImage = undefined;
  expect(await wasIdPublic()).toBe(false);
});

test('keeps the IDs from a history without fingerprints until they are reused, but gives no contents for them', async () => {
  const directory = await createDirectory();
  await writeFile(join(directory, 'retired-images.json'), '["image"]\n');
  const { wasPublic, wasIdPublic, inGlance, stop } = await start({ directory });
  expect([await wasIdPublic(), await wasPublic()]).toEqual([true, undefined]);
  inGlance.privateImage = diskOf(2);
  expect(await wasIdPublic()).toBe(false);
  await stop();
  expect(await (await start({ directory })).wasIdPublic()).toBe(false);
});
