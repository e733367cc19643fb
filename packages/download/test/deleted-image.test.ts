// After an image is deleted, an open reader can still read the chunks that had arrived. The image is removed from the
// host once the reader finishes.
import { readFile } from 'node:fs/promises';
import { imageRef } from '@quarry/content';
import { removeImage } from '@quarry/image';
import { expect, onTestFinished, test } from 'vitest';
import { diskImage } from '../../image/test/support/any-image.ts';
import { connect, createFetchNode } from '../../image/test/support/fetch-node.ts';
import { collect } from '../../image/test/support/streams.ts';
import { anyRef, createTestNode, ingestBytes } from '../../image/test/support/test-node.ts';
import { temporaryCache } from '../../cache/test/temporary-cache.ts';
import { openImageFile } from '../src/index.ts';
import { opened, settle, targetOf, until } from './support/open-images.ts';

const start = diskImage(64, 1);
const disk = Buffer.concat([start, diskImage(16, 2)]);
const seeder = createTestNode();
await ingestBytes(seeder, start, { ref: imageRef('start') });
const found = await ingestBytes(seeder, disk, { hash: 'sha512' });

test('a slow client can still read the packs that it had not reached when the image was deleted', async () => {
  expect(found.manifest.packs).toHaveLength(2);
  const node = createFetchNode(seeder, [seeder]);
  const stream = await opened(node, targetOf(disk));
  await until(() => node.cache.usage().presentBytes === disk.length);
  await removeImage(node, anyRef);
  expect((await collect(stream.bytes)).equals(disk)).toBe(true);
  await settle();
  expect([...node.cache.inventory()]).toEqual([]);
});

test('filling a fully cached image after its deletion succeeds without restoring its packs', async () => {
  const node = createFetchNode(seeder, [seeder]);
  await using file = openImageFile(node, found);
  await file.fill();
  await removeImage(node, anyRef);
  expect(await file.fill()).toMatchObject({ presentBytes: disk.length });
  expect([...node.cache.inventory()]).toEqual([]);
});

test('a filled file can be linked after its image was deleted, without restoring its packs', async () => {
  const temporary = await temporaryCache({ reserveBytes: 0 });
  onTestFinished(() => temporary.dispose());
  const { packs: cache, images: catalog } = temporary.cache;
  const node = connect({ ...createTestNode(), cache, catalog }, [seeder], [seeder]);
  await using file = openImageFile(node, found, { cacheFile: { directory: undefined } });
  await file.fill();
  await removeImage(node, anyRef);
  expect((await readFile(await file.link())).equals(disk)).toBe(true);
  expect([...cache.inventory()]).toEqual([]);
});

test('filling a partially cached image after its deletion fails without restoring its packs', async () => {
  const node = createFetchNode(seeder, [seeder]);
  await using file = openImageFile(node, found);
  await file.describe();
  const arrived = [{ from: 0, to: start.length }];
  await file.fill(arrived);
  await removeImage(node, anyRef);
  await expect(file.fill()).rejects.toThrow();
  expect((await collect(file.read(arrived))).equals(start)).toBe(true);
  expect([...node.cache.inventory()]).toEqual([]);
});

test('filling an image that is still in the catalog restores packs that were discarded with another image', async () => {
  const node = createFetchNode(seeder, [seeder]);
  await using file = openImageFile(node, found);
  await file.describe();
  await node.cache.discard(found.manifest.packs);
  await file.fill();
  expect(node.cache.usage().presentBytes).toBe(disk.length);
});
