// The rules pin what they select, and never touch what an operator pinned.
import { createManifestBuilder, fixed64k, imageRef, publicDomain, signImageRecord } from '@quarry/content';
import type { ManifestId, PackId } from '@quarry/content';
import { samplePack } from '@quarry/content/conformance';
import { createMemoryImageCatalog, createMemoryPackStore } from '@quarry/content/memory';
import { createVirtualClock, silentLogger } from '@quarry/runtime';
import type { VirtualClock } from '@quarry/runtime';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import type { PinPolicy } from '../../../src/features/pins/api.ts';
import { choosePins, createPinRules } from '../../../src/features/pins/pin-rules.ts';
import type { PinRules } from '../../../src/features/pins/pin-rules.ts';
import { createImageLabels } from '../../../src/images/image-names.ts';
import type { ImageLabels } from '../../../src/images/image-names.ts';
import { openLocalPins } from '../../support/local-pins.ts';
import { createSigner } from '../../support/signer.ts';

const CHUNK = 64 * 1024;
const PACK_BYTES = 4 * CHUNK;
const packs = new Map([1, 2, 3, 4].map((seed) => [seed, samplePack({ seed, chunkCount: 4, chunkBytes: () => CHUNK })]));
const packOf = (seed: number): PackId => {
  const pack = packs.get(seed);
  if (!pack) throw new TypeError(`there is no pack ${seed}`);
  return pack.descriptor.id;
};

interface Subject {
  readonly clock: VirtualClock;
  readonly pinByHand: (image: string) => Promise<void>;
  readonly labels: ImageLabels;
  readonly rules: (policy: Partial<PinPolicy>) => PinRules;
  readonly pins: () => Promise<Record<string, number>>;
}

/** A host with these images. The numbers name their packs. `perDay`: requests per day, known after a refresh. */
async function host(
  images: Readonly<Record<string, readonly number[]>>,
  perDay: Readonly<Record<string, number>> = {},
): Promise<Subject> {
  const clock = createVirtualClock();
  const store = createMemoryPackStore();
  const catalog = createMemoryImageCatalog();
  const signer = createSigner();
  let publishedAtMs = 0;
  for (const pack of packs.values()) {
    await store.addPack(pack.descriptor);
    for (const piece of pack.pieces()) await store.writePiece(piece);
  }
  for (const [name, seeds] of Object.entries(images)) {
    const builder = createManifestBuilder({ domain: publicDomain, cutter: fixed64k });
    for (const seed of seeds) for (let chunk = 0; chunk < 4; chunk += 1) builder.addChunk(packOf(seed), chunk, CHUNK);
    const manifest = builder.build({});
    await catalog.putManifest(manifest);
    const { imageBytes, id } = manifest;
    const fields = { ref: imageRef(name), domain: publicDomain, imageBytes, hash: undefined, manifest: id };
    await catalog.putRecord(await signImageRecord({ ...fields, publishedAtMs: (publishedAtMs += 1) }, signer));
  }
  const labels = createImageLabels();
  let isFresh = false;
  const demand = {
    refresh: async (): Promise<void> => void (isFresh = true),
    perDay: (image: string): number => (isFresh ? (perDay[image] ?? 0) : 0),
  };
  const pins = await openLocalPins({ store, catalog });
  return {
    clock,
    pinByHand: (image) => pins.pinLocal({ owner: 'operator', image: imageRef(image), manifest: 'any' as ManifestId }),
    labels,
    rules: (policy) =>
      createPinRules(
        { store, catalog, pins, labels, demand, metrics: { set() {} }, clock, logger: silentLogger },
        { names: [], tags: [], top: 0, minPerDay: null, maxBytes: Infinity, ...policy },
      ),
    pins: async () =>
      Object.fromEntries(
        pins.list().map(({ owner, image, presentBytes }) => [`${owner}:${image}`, presentBytes / PACK_BYTES]),
      ),
  };
}

test('images are selected by name, then by tag, the latest first, and what exceeds the budget is left out', async () => {
  const { rules, pins, labels } = await host({ 'deb-11': [1], 'deb-12': [1, 2], windows: [2, 3, 4], f00d: [3] });
  labels.note(imageRef('f00d'), { name: 'golden image', tags: ['golden'] });
  labels.note(imageRef('windows'), { name: 'windows', tags: ['golden'] });
  const pinning = rules({ names: ['deb-*'], tags: ['golden'], maxBytes: 3 * PACK_BYTES });
  const view = await pinning.apply({});
  expect(view.pinned.map(({ image, reason, addedBytes }) => [image, reason, addedBytes / PACK_BYTES])).toEqual([
    ['deb-12', 'named "deb-*"', 2],
    ['deb-11', 'named "deb-*"', 0],
    ['f00d', 'tagged "golden"', 1],
  ]);
  expect(view).toMatchObject({ tooLarge: ['windows'], usedBytes: 3 * PACK_BYTES });
  expect(await pins()).toEqual({ 'rule:deb-12': 2, 'rule:deb-11': 1, 'rule:f00d': 1 });
  labels.note(imageRef('f00d'), { name: 'golden image', tags: [] });
  await pinning.apply({});
  expect(await pins()).toEqual({ 'rule:deb-12': 2, 'rule:deb-11': 1 });
  await pinning.close();
});

test("a user's image is pinned only by its whole id, whatever name, tags and id she gives it", async () => {
  const { rules, pins, labels } = await host({ deb0: [1], f00d: [2] });
  for (const ref of ['deb0', 'f00d']) labels.note(imageRef(ref), { name: 'debian', tags: ['golden'], isOfUser: true });
  const pinning = rules({ names: ['debian', 'deb*', 'f00d'], tags: ['golden'] });
  await pinning.apply({});
  expect(await pins()).toEqual({ 'rule:f00d': 1 });
  await pinning.close();
});

test('the most requested images are pinned, after those with a name, and a view changes nothing', async () => {
  const { rules, pins } = await host(
    { often: [1], rare: [2], never: [3], named: [4] },
    { often: 9, rare: 2, named: 1 },
  );
  const pinning = rules({ names: ['named'], top: 1, minPerDay: 2 });
  const { pinned } = await pinning.apply({});
  expect(pinned.map(({ image, reason, perDay }) => [image, reason, perDay])).toEqual([
    ['named', 'named "named"', 1],
    ['often', 'number 1 of the 1 most requested', 9],
    ['rare', '2.0 requests per day (at least 2)', 2],
  ]);
  expect(await pinning.report({})).toMatchObject({ pinned });
  expect(await pins()).toEqual({ 'rule:named': 1, 'rule:often': 1, 'rule:rare': 1 });
  await pinning.close();
});

test('pins of an operator stay, and rules that were deleted release their images at the next start', async () => {
  const { rules, pins, pinByHand } = await host({ base: [1], web: [1, 2] });
  await pinByHand('base');
  const named = rules({ names: ['w*'] });
  await named.apply({});
  await named.close();
  expect(await pins()).toEqual({ 'operator:base': 1, 'rule:web': 2 });
  const none = rules({});
  none.start();
  await none.apply({});
  expect(await pins()).toEqual({ 'operator:base': 1 });
  await none.close();
});

test('the rules are applied at every interval', async () => {
  const { rules, pins, labels, clock } = await host({ base: [1] });
  const pinning = rules({ tags: ['golden'] });
  pinning.start();
  await pinning.apply({});
  expect(await pins()).toEqual({});
  labels.note(imageRef('base'), { name: 'Base', tags: ['golden'] });
  while (Object.keys(await pins()).length === 0) {
    await new Promise((resolve) => setImmediate(resolve));
    await clock.advance(1000);
  }
  expect(await pins()).toEqual({ 'rule:base': 1 });
  await pinning.close();
});

test('the rules never exceed the budget', () => {
  const packs = fc.uniqueArray(fc.integer({ min: 1, max: 4 }), { minLength: 1 });
  fc.assert(
    fc.property(fc.array(packs, { maxLength: 12 }), fc.nat({ max: 500 }), (images, maxBytes) => {
      const selected = images.map((seeds, i) => ({
        image: imageRef(`i${i}`),
        reason: '',
        perDay: 0,
        manifest: 'any' as ManifestId,
        packs: seeds.map(packOf),
      }));
      const sizes = new Map([1, 2, 3, 4].map((seed) => [packOf(seed), 100]));
      const { pinned, tooLarge, usedBytes } = choosePins(selected, sizes, maxBytes);
      expect(usedBytes).toBe(new Set(pinned.flatMap(({ packs: own }) => own)).size * 100);
      expect(usedBytes).toBeLessThanOrEqual(maxBytes);
      expect(pinned.length + tooLarge.length).toBe(images.length);
    }),
  );
});
