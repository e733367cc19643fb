// A host uses a raw image only if a trusted seeder has signed it for exactly this source image.
import { createManifestBuilder, dedupScope, fixed64k, rawImageKey, imageLocator, imageRef } from '@quarry/content';
import type { ImageKey } from '@quarry/content';
import { silentLogger } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { findRawImage } from '../../src/download.ts';
import { createImageWorld, give, imageOf, recordOf, trust } from './image-world.ts';
import type { Host, TestImage } from './image-world.ts';

/** Builds the raw image of a 1,000-byte source image. Each chunk is a separate extent, as in a sparse disk. */
function rawImageOf(
  name: string,
  options: Parameters<typeof imageOf>[1] = {},
): TestImage & { readonly source: ImageKey } {
  const { key, manifest, descriptors } = imageOf(name, options);
  const builder = createManifestBuilder({ dedupScope: manifest.dedupScope, chunker: fixed64k });
  for (const pack of descriptors) {
    for (let chunk = 0; chunk < pack.chunkCount; chunk += 1) {
      builder.addChunk(pack.id, chunk, 65_536);
      builder.addZeros(65_536);
    }
    if (pack.secret) builder.addSecret(pack.id, pack.secret);
  }
  const source = { ...key, imageBytes: 1000 };
  return { source, key: rawImageKey(source), manifest: builder.build(), descriptors };
}

async function start() {
  const world = createImageWorld();
  const [seeder, node, peer] = [await world.add('seeder'), await world.add('node'), await world.add('peer')];
  const search = (host: Host, rawImage: ReturnType<typeof rawImageOf>, changed = {}) => {
    const { clock, random } = world;
    const deps = { ...host, swarm: host.images, clock, random, trust, logger: silentLogger };
    const image = { ...rawImage.source, dedupScope: rawImage.manifest.dedupScope, ...changed };
    return world.timed(findRawImage(deps, image, { searchMs: 0 }));
  };
  const find = async (...args: Parameters<typeof search>) => (await search(...args)).value?.manifest.id;
  return { world, seeder, node, peer, search, find };
}

test.each([false, true])('finds a raw image only for its own key and dedup scope (private: %s)', async (isPrivate) => {
  const { world, seeder, node, find } = await start();
  const rawImage = rawImageOf('debian', { isPrivate });
  await give(seeder, rawImage);
  await world.settle();
  const { hash } = rawImage.source;
  const others = [
    { ref: imageRef('ubuntu') },
    { ref: rawImage.key.ref },
    { ref: imageRef('a'.repeat(255)) },
    { imageBytes: 1001 },
    { imageBytes: rawImage.manifest.imageBytes },
    { hash: { ...hash, value: 'f'.repeat(64) } },
    { hash: { algorithm: 'sha512', value: 'f'.repeat(128) } },
  ];
  for (const other of others)
    for (const host of [node, seeder]) expect(await find(host, rawImage, other)).toBeUndefined();
  expect(await find(node, rawImage, { dedupScope: dedupScope('project:p2') })).toBeUndefined();
  for (const host of [node, seeder]) expect(await find(host, rawImage)).toBe(rawImage.manifest.id);
});

test.each([false, true])(
  'ignores a raw image signed by a node, even on that node itself (private: %s)',
  async (isPrivate) => {
    const { world, seeder, node, peer, find } = await start();
    const [real, forged] = [
      rawImageOf('debian', { isPrivate }),
      rawImageOf('debian', { isPrivate, content: 'forged' }),
    ];
    for (const host of [node, peer]) await give(host, forged, await recordOf(forged, host.signer, 9));
    await world.settle();
    for (const host of [node, peer, seeder]) expect(await find(host, real)).toBeUndefined();
    await give(peer, real, await recordOf(real, seeder.signer));
    await world.settle(20_000);
    expect(await find(node, real)).toBe(real.manifest.id);
  },
);

test('ignores a regular image that a seeder published under a raw image name', async () => {
  const { world, seeder, node, find } = await start();
  const image = imageOf('raw-image:debian');
  await give(seeder, image);
  await world.settle();
  expect(await find(node, { ...image, source: { ...image.key, ref: imageRef('debian') } })).toBeUndefined();
});

test.each([0, 4, 40])(
  'the search for a missing raw image terminates even if %i unresponsive hosts announce it',
  async (count) => {
    const { world, node, search } = await start();
    const rawImage = rawImageOf('debian');
    const hostiles = world.addHostiles(count);
    await world.settle();
    for (const hostile of hostiles) {
      hostile.answer('records', () => new Promise(() => {}));
      hostile.send({ announcements: [{ topic: imageLocator(rawImage.key), hasRecord: true }] });
    }
    await world.settle(20_000);
    const { value, ms } = await search(node, rawImage);
    expect(value).toBeUndefined();
    expect(ms).toBeLessThan(count === 0 ? 200 : 6000);
  },
);

test('accepts a raw image whose manifest is much larger than the compressed source image', async () => {
  const { world, seeder, node, find } = await start();
  const rawImage = rawImageOf('debian', { packs: 4, chunks: 4096 });
  await give(seeder, rawImage);
  await world.settle();
  expect(await find(node, rawImage)).toBe(rawImage.manifest.id);
});

test('omits raw images from listings, and tombstones them together with their source image', async () => {
  const { world, seeder, node, peer, find } = await start();
  const rawImage = rawImageOf('debian');
  await give(peer, rawImage, await give(seeder, rawImage));
  await world.settle();
  expect(await world.run(node.images.listRecords())).toEqual([]);
  await seeder.images.publishTombstone(rawImage.source);
  await world.settle();
  expect(peer.tombstoned).toEqual([{ key: rawImage.key, publishers: [seeder.signer.publicKey] }]);
  expect(await find(node, rawImage)).toBeUndefined();
});
