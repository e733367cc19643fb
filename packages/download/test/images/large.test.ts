// Tests with large clusters, catalogs and images. Each takes several seconds.
import { createManifestBuilder, dedupScope, fixed64k, imageRef, signImageRecord } from '@quarry/content';
import type { PackId } from '@quarry/content';
import { createIdentity } from '@quarry/network';
import { silentLogger, systemClock, systemRandom } from '@quarry/runtime';
import { openTracker, serveImages } from '@quarry/tracker';
import { expect, onTestFinished, test } from 'vitest';
import { createMemoryImageCatalog, createMemoryPackCache } from '../../../content/test/memory/index.ts';
import { startNode } from '../../../network/test/nodes.ts';
import { createClusterImages } from '../../src/images/cluster-images.ts';
import { createImageWorld, give, imageOf, never, partsOf, recordOf, resolve } from './image-world.ts';

const image = imageOf('debian');

test('finds an image on a seeder that announces 20,000 images', async () => {
  const world = createImageWorld();
  await world.add('seederA');
  const catalog = createMemoryImageCatalog();
  const seeder = await world.add('seederB', { catalog });
  const record = await recordOf(image, seeder.signer);
  for (let at = 0; at < 20_000; at += 1) await catalog.putRecord({ ...record, ref: imageRef(`image-${at}`) });
  await give(seeder, image, record);
  const requester = await world.add('asks');
  await world.settle();
  expect(seeder.images.stats().announced).toBe(40_002);
  expect(await world.run(requester.images.findRecords(image.key.ref))).toEqual([record]);
});

test('lists records that span several pages', async () => {
  const world = createImageWorld();
  const [seeder, requester] = [await world.add('seeder'), await world.add('asks')];
  const record = await recordOf(image, seeder.signer);
  for (let at = 0; at < 2100; at += 1) {
    await seeder.catalog.putRecord(await signImageRecord({ ...record, ref: imageRef(`image-${at}`) }, seeder.signer));
  }
  expect(await world.run(requester.images.listRecords())).toHaveLength(2100);
});

test('the seeder sends less than 2% of the image size as metadata when 300 hosts start concurrently', async () => {
  const world = createImageWorld();
  const [seeder, nodes] = [await world.add('seeder'), await world.addNodes(300)];
  const storm = imageOf('storm', { packs: 1, chunks: 4096 });
  await give(seeder, storm);
  await world.settle(1500); // in a large cluster, hosts discover each other at the next heartbeat
  let sentBytes = 0;
  world.networks.onSend = (from, _, bytes) => void (sentBytes += from === seeder.peer ? bytes.length : 0);
  world.networks.dials = 0;
  const { value, ms } = await world.timed(Promise.all(nodes.map((node) => resolve(node, storm))));
  expect(value).toEqual(nodes.map(() => partsOf(storm)));
  expect(sentBytes / storm.key.imageBytes).toBeLessThan(0.02);
  expect([world.networks.dials, ms < 20]).toEqual([300 - 24, true]);
});

test('finds and tombstones a private image with a multi-megabyte manifest over libp2p', async () => {
  const base = { clock: systemClock, random: systemRandom, logger: silentLogger };
  const first = await createIdentity(systemRandom);
  const start = async (role: 'node' | 'seeder') => {
    const signer = role === 'seeder' ? first : await createIdentity(systemRandom);
    const network = await startNode({}, { identity: signer, role });
    const facts = { peer: network.peerId, role, host: '', zone: '', version: '', dataAddresses: [] };
    const self = () => ({ ...facts, addresses: network.addresses() });
    const members = { isExpelled: () => false, expectsPeers: role === 'node', savedMembers: [], saveMembers() {} };
    const opened = openTracker({ ...base, ...members, network, self });
    const [catalog, cache, tombstoned] = [createMemoryImageCatalog(), createMemoryPackCache(), [] as string[]];
    const images = createClusterImages({
      ...base,
      network,
      tracker: opened.client,
      catalog,
      cache,
      signer,
      ban: (peer, reason) => network.ban(peer, reason),
      fetcher: { holdings: async () => new Map() },
      trust: { keys: [first.publicKey] },
    });
    serveImages(opened.tracker);
    const onTombstoned = (ref: string): void => void tombstoned.push(ref);
    await images.start({
      mayDownload: async () => true,
      findOwnTokens: async () => ({}),
      onTombstoned,
      onSignRequest: never,
      onUpload() {},
      onNoSource() {},
    });
    opened.start();
    onTestFinished(() => [images, opened].forEach((part) => part.close()));
    return { network, images, catalog, cache, signer, tombstoned };
  };
  const [seeder, holder, requester] = [await start('seeder'), await start('node'), await start('node')];
  for (const { network } of [holder, requester]) await network.dial(seeder.network.peerId, seeder.network.addresses());

  const small = imageOf('snapshot', { isPrivate: true, packs: 1, chunks: 4096 });
  const [pack, { hash, ref }] = [small.manifest.packs[0] as PackId, small.key];
  const builder = createManifestBuilder({ dedupScope: dedupScope('project:p1'), chunker: fixed64k, hash });
  for (let at = 0; at < 1_000_000; at += 1) builder.addChunk(pack, (at * 1999) % 4096, 65_536);
  builder.addSecret(pack, small.manifest.secrets.get(pack) as Uint8Array);
  const large = { ...small, manifest: builder.build(), key: { ref, hash, imageBytes: builder.imageBytes } };
  await give(holder, large, await recordOf(large, seeder.signer));
  await expect.poll(() => resolve(requester, large)).toEqual(partsOf(large));
  await seeder.images.publishTombstone(large.key);
  await expect.poll(() => holder.tombstoned).toEqual([ref]);
});
