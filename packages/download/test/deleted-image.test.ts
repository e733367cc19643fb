// The promise: a reader gets the chunks that arrived before its image was deleted, and the image then leaves the host.
import { imageRef } from '@quarry/content';
import { removeImage } from '@quarry/image';
import { expect, test } from 'vitest';
import { diskImage } from '../../image/test/support/any-image.ts';
import { createFetchNode } from '../../image/test/support/fetch-node.ts';
import { collect } from '../../image/test/support/streams.ts';
import { anyRef, createTestNode, ingestBytes } from '../../image/test/support/test-node.ts';
import { opened, settle, targetOf, until } from './support/open-images.ts';

const start = diskImage(64, 1);
const disk = Buffer.concat([start, diskImage(16, 2)]);
const seeder = createTestNode();
await ingestBytes(seeder, start, { ref: imageRef('start') });
const found = await ingestBytes(seeder, disk, { hash: 'sha512' });

test('a slow client also gets the packs that it had not reached when the image was deleted', async () => {
  expect(found.manifest.packs).toHaveLength(2);
  const node = createFetchNode(seeder, [seeder]);
  const stream = await opened(node, targetOf(disk));
  await until(() => node.store.usage().presentBytes === disk.length);
  await removeImage(node, anyRef);
  expect((await collect(stream.bytes)).equals(disk)).toBe(true);
  await settle();
  expect([...node.store.inventory()]).toEqual([]);
});
