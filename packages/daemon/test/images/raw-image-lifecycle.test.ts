// Operator commands and deletions treat a raw image as part of its source image.
import { isOfImage, dedupScope, rawImageRef, imageRef } from '@quarry/content';
import type { ImageKey, ImageRecord, ManifestId, Origin } from '@quarry/content';
import { createMemoryImageCatalog, createMemoryPackCache } from '@quarry/content/memory';
import { ingestImage } from '@quarry/image';
import { createVirtualClock, silentLogger } from '@quarry/runtime';
import { describe, expect, onTestFinished, test } from 'vitest';
import { createImageLifecycle } from '../../src/images/image-lifecycle.ts';
import { createImageLabels } from '../../src/images/image-names.ts';
import { listImages } from '../../src/images/list-images.ts';
import { withoutRawImageNames } from '../../src/images/openstack-files.ts';
import { createPurger } from '../../src/images/purge-images.ts';
import { targetOf } from '../../src/images/purges.ts';
import { createMetrics } from '../../src/metrics/metrics.ts';
import { openLocalPins } from '../support/local-pins.ts';
import { createSigner } from '../support/signer.ts';
import { publish, sourceKey, RAW_IMAGE_CHUNKS } from '../support/raw-image-host.ts';

const key = sourceKey(1);
const { ref } = key;

async function hostWith(parts: readonly ('image' | 'rawImage')[]) {
  const [cache, catalog, clock] = [createMemoryPackCache(), createMemoryImageCatalog(), createVirtualClock()];
  const tombstoned: ImageKey[] = [];
  const host = {
    cache,
    catalog,
    clock,
    pins: await openLocalPins({ cache, catalog }),
    signer: createSigner(),
    logger: silentLogger,
    metrics: createMetrics(),
    labels: createImageLabels(),
    demand: { perDay: () => 0 },
  };
  const images = createImageLifecycle({
    ...host,
    glance: undefined,
    hasLostRecords: () => false,
    trust: { keys: [] },
    swarm: { publishTombstone: async (image: ImageKey) => void tombstoned.push(image) } as never,
  });
  onTestFinished(() => images.close());
  for (const part of parts) await publish(host, 1, part);
  const packs = () => Array.from(cache.inventory(), ({ pack }) => pack).sort();
  const left = async () => [(await Array.fromAsync(catalog.listRecords())).length, packs().length];
  const pinByHand = () => host.pins.pinLocal({ image: ref, manifest: 'any' as ManifestId });
  return { ...host, images, tombstoned, packs, left, pinByHand };
}

describe.each([[['rawImage']], [['image', 'rawImage']]] as const)('a host that caches %j', (parts) => {
  const all = [parts.length, parts.length];

  test('deletes a pinned raw image with its source image, but not with a different image that has the same ID', async () => {
    const host = await hostWith(parts);
    await host.pinByHand();
    await host.images.forget(ref, 'deleted', isOfImage(sourceKey(2)));
    expect(await host.left()).toEqual(all);
    await host.images.forget(ref, 'deleted', isOfImage(key));
    expect(await host.left()).toEqual([0, 0]);
  });

  test('lists, pins and purges an image and its raw image as a single image', async () => {
    const host = await hostWith(parts);
    const others = { trust: { keys: [] }, peerOfKey: () => 'peer', listRecords: async () => [] };
    expect(await listImages({ ...host, ...others }, {})).toMatchObject([
      { image: ref, imageBytes: 1000, rawImageBytes: RAW_IMAGE_CHUNKS * 65_536 },
    ]);
    await host.pinByHand();
    const pins = Array.from(await host.cache.pins(), ([, packs]) => packs.toSorted());
    expect(pins).toEqual([host.packs()]);
    const purger = createPurger(host);
    const { images, records } = await purger.preview(targetOf(ref), {});
    expect(images).toMatchObject([{ image: ref }]);
    expect(await purger.purge(targetOf(ref), {})).toMatchObject({ images: [ref], leftBytes: 0 });
    await host.images.publishTombstone(records[0] as ImageRecord);
    expect([await host.left(), host.tombstoned]).toEqual([[0, 0], [key]]);
  });
});

test('deleting only the raw image keeps the image and its pin', async () => {
  const host = await hostWith(['image']);
  await host.pinByHand();
  await publish(host, 1, 'rawImage');
  await host.images.forget(rawImageRef(ref), 'swept');
  expect([await host.left(), (await host.cache.pins()).size]).toEqual([[1, 1], 1]);
});

test('rejects origin files and uploads whose name is reserved for raw images', async () => {
  const names = [imageRef('a.img'), rawImageRef(ref), imageRef('raw-image:')];
  const origin = withoutRawImageNames({
    describe: async (name: string) => ({ ref: name }),
    async *list() {
      for (const name of names) yield { ref: name };
    },
  } as unknown as Origin);
  expect(await Array.fromAsync(origin.list())).toEqual([{ ref: 'a.img' }]);
  const refusal = { code: 'CONTENT_BAD_NAME' };
  for (const name of names.slice(1)) {
    await expect(origin.describe(name)).rejects.toMatchObject(refusal);
    const upload = { ref: name, dedupScope: dedupScope('public'), bytes: (async function* () {})() };
    await expect(ingestImage(await hostWith([]), upload)).rejects.toMatchObject(refusal);
  }
});
