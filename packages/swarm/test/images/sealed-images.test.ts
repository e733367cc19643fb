// Private images whose host is dead: what other nodes keep of them, and who can read it.
import { imageLocator } from '@quarry/content';
import type { ImageLocator, PeerId } from '@quarry/content';
import { afterEach, expect, test } from 'vitest';
import type { SealedStore } from '../../src/images/sealed-images.ts';
import { createPrivateWorld, imageOf, recordOf } from './private-world.ts';
import type { MemberNode, PrivateWorld } from './private-world.ts';

let world: PrivateWorld;
afterEach(() => world.close());

const image = imageOf('bd2c4c5e-0000-4000-8000-000000000001');

interface Keeper extends SealedStore {
  readonly kept: Map<ImageLocator, Uint8Array[]>;
}

function createKeeper(): Keeper {
  const kept = new Map<ImageLocator, Uint8Array[]>();
  return {
    kept,
    async put(locator, _author: PeerId, sealed) {
      kept.set(locator, [Uint8Array.from(sealed), ...(kept.get(locator) ?? [])]);
      return true;
    },
    find: async (locator, index) => kept.get(locator)?.[index],
  };
}

async function start(seed: number): Promise<{ publisher: MemberNode; asker: MemberNode; keepers: Keeper[] }> {
  world = createPrivateWorld(seed);
  const publisher = await world.add();
  const keepers = Array.from({ length: 4 }, createKeeper);
  for (const sealed of keepers) await world.add({ bootstrap: [publisher], handlers: { sealed } });
  const asker = await world.add({ bootstrap: [publisher] });
  await world.clock.advance(4000);
  const record = await world.publish(publisher, image);
  const parts = { record, manifest: image.manifest, descriptors: [] };
  expect(await world.until(publisher.swarm.shareSealed(parts), 5000)).toBeGreaterThan(1);
  return { publisher, asker, keepers };
}

test('an image is found by its key when its host is dead', async () => {
  const { publisher, asker } = await start(90);
  world.hub.kill(publisher.peer);
  await world.clock.advance(100);
  const [found] = await world.find(asker, image.key);
  expect(found).toMatchObject({ ref: image.key.ref, manifest: image.manifest.id });
  expect(await asker.catalog.findManifest(image.manifest.id)).toEqual(image.manifest);
  expect(await world.find(asker, { ...image.key, imageBytes: image.key.imageBytes + 1 })).toEqual([]);
});

test('nodes that keep it learn neither its name nor its manifest', async () => {
  const { keepers } = await start(91);
  const blobs = keepers.flatMap(({ kept }) => kept.get(imageLocator(image.key)) ?? []);
  expect(blobs.length).toBeGreaterThan(1);
  for (const blob of blobs) {
    const text = Buffer.from(blob).toString('latin1');
    expect(text).not.toContain(image.key.ref);
    expect(text).not.toContain(Buffer.from(image.manifest.id, 'hex').toString('latin1'));
  }
});

test('wrong parts that a liar gave for the image do not hide the right ones', async () => {
  const { publisher, asker, keepers } = await start(92);
  const locator = imageLocator(image.key);
  for (const { kept } of keepers) kept.set(locator, [new Uint8Array(100), ...(kept.get(locator) ?? [])]);
  world.hub.kill(publisher.peer);
  await world.clock.advance(100);
  expect(await world.find(asker, image.key)).toHaveLength(1);
  expect(asker.swarm.status().banned).toEqual([]);
});

test('an image that is not in the cluster is not found', async () => {
  const { asker, publisher } = await start(93);
  const other = imageOf('bd2c4c5e-0000-4000-8000-000000000002');
  expect(await recordOf(other, publisher.signer)).toBeDefined();
  const beganMs = world.clock.now();
  expect(await world.find(asker, other.key)).toEqual([]);
  expect(world.clock.now() - beganMs, 'Nova waits for this answer').toBeLessThan(200);
});
