import { imageRef } from '@quarry/content';
import type { PackDescriptor, PackCache } from '@quarry/content';
import { CodedError } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { addPacks, addToCatalog } from '../src/resolving/descriptors.ts';
import { diskImage } from '../../image/test/support/any-image.ts';
import { createTestNode, ingestBytes } from '../../image/test/support/test-node.ts';

const publisher = createTestNode();
const images = [
  await ingestBytes(publisher, diskImage(4, 1), { ref: imageRef('one') }),
  await ingestBytes(publisher, diskImage(4, 2), { ref: imageRef('other') }),
] as const;
const packs = images.flatMap(({ manifest }) => manifest.packs);
const descriptors = new Map(
  await Promise.all(packs.map(async (id) => [id, (await publisher.cache.findPack(id)) as PackDescriptor] as const)),
);

test("addPacks and addToCatalog store an image's packs, record and manifest", async () => {
  const node = createTestNode();
  await addPacks(node, descriptors.values(), {});
  await addToCatalog(node, images[0], {});
  expect(await node.catalog.findRecords(images[0].record.ref)).toEqual([images[0].record]);
  expect(await node.catalog.findManifest(images[0].manifest.id)).toEqual(images[0].manifest);
  for (const pack of packs) expect(await node.cache.findPack(pack)).toBeDefined();
});

test('addPacks reports a full disk only after all pending writes have finished', async () => {
  const node = createTestNode();
  const writing = Promise.withResolvers<void>();
  let hasEnded = false;
  const cache: PackCache = {
    ...node.cache,
    async addPack({ id }) {
      if (id === packs[0]) throw new CodedError('CACHE_DISK_FULL', 'no space left');
      await writing.promise;
      hasEnded = true;
    },
  };
  const noted = addPacks({ cache }, descriptors.values(), {}).catch((error: unknown) => ({
    hasEnded,
    error,
  }));
  await new Promise((resolve) => setImmediate(resolve));
  writing.resolve();
  expect(await noted).toMatchObject({ hasEnded: true, error: { code: 'IMAGE_NO_SPACE' } });
});
