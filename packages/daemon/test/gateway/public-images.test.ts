import { imageRef } from '@quarry/content';
import { removeImage } from '@quarry/image';
import type { Lifecycle } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { diskImage } from '../../../image/test/support/any-image.ts';
import { createFetchNode } from '../../../image/test/support/fetch-node.ts';
import { collect } from '../../../image/test/support/streams.ts';
import { createTestNode, ingestBytes } from '../../../image/test/support/test-node.ts';
import type { Core } from '../../src/node/node.ts';
import { createPublicImages } from '../../src/gateway/public-images.ts';

const CHUNK = 65_536;
const disks = { first: diskImage(100, 1), second: diskImage(100, 2) };
const seeder = createTestNode();
for (const [name, disk] of Object.entries(disks)) await ingestBytes(seeder, disk, { ref: imageRef(name) });

/** A host whose store has room for one of the images. Its requests run until the test ends. */
function startHost() {
  const node = createFetchNode(seeder, [seeder]);
  const core = {
    ...node,
    config: { store: { maxBytes: disks.first.length } },
    hasRoom: async () => true,
    noteRequested() {},
    findPublic: async (name: string) =>
      (await seeder.catalog.findRecords(imageRef(name))).map((record) => ({ record, version: '1', modifiedAtMs: 0 })),
  };
  const images = createPublicImages(core as unknown as Core, { onClose() {} } as unknown as Lifecycle);
  const ending = new AbortController();
  onTestFinished(() => ending.abort());
  const readChunk = async (name: keyof typeof disks, chunk: number): Promise<void> => {
    const [image] = await images.find(name, ending);
    if (!image) throw new Error('the image is public');
    const { bytes } = await image.open(
      { offset: chunk * CHUNK, length: CHUNK },
      { signal: ending.signal, follow() {} },
    );
    expect((await collect(bytes)).equals(disks[name].subarray(chunk * CHUNK, (chunk + 1) * CHUNK))).toBe(true);
  };
  return { node, readChunk };
}

test('a public image that was removed from this host between two requests is fetched and listed again', async () => {
  const { node, readChunk } = startHost();
  await readChunk('first', 10);
  await removeImage(node, imageRef('first'));
  await readChunk('first', 50);
  expect(await node.catalog.findRecords(imageRef('first'))).toHaveLength(1);
});

test('an image that does not fit beside a running one is refused, also for simultaneous requests', async () => {
  const { readChunk } = startHost();
  await readChunk('first', 10);
  for (const result of await Promise.allSettled([readChunk('second', 10), readChunk('second', 50)]))
    expect(result).toMatchObject({ reason: { code: 'DAEMON_NO_ROOM' } });
  await readChunk('first', 50);
});
