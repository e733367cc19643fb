import { digestOf } from '@quarry/content';
import { expect, test } from 'vitest';
import { openChunkedImage } from '../src/index.ts';
import type { ChunkedImage } from '../src/chunked-image.ts';
import { diskImage, noise } from '../../image/test/support/any-image.ts';
import { createFetchNode } from '../../image/test/support/fetch-node.ts';
import type { FetchNode } from '../../image/test/support/fetch-node.ts';
import { collect } from '../../image/test/support/streams.ts';
import { createTestNode, ingestBytes } from '../../image/test/support/test-node.ts';

const CHUNK = 65536;
const image = Buffer.concat([diskImage(30, 1), Buffer.alloc(10 * CHUNK), noise(2 * CHUNK + 1024, 2)]);
const chunkOf = (chunk: number): Buffer => image.subarray(chunk * CHUNK, (chunk + 1) * CHUNK);

/** On a host that has nothing of the image yet. */
async function opened(
  bytes: Buffer,
): Promise<{ readonly chunked: ChunkedImage | undefined; readonly node: FetchNode }> {
  const seeder = createTestNode();
  const published = await ingestBytes(seeder, bytes);
  const node = createFetchNode(seeder, [seeder]);
  return { chunked: await openChunkedImage(node, published), node };
}

test('the chosen chunks come in the order in which they were chosen, and no others are fetched', async () => {
  const { chunked, node } = await opened(image);
  const chosen = [20, 3, 4, 5, 35, 36, 41, 2, 3, 42];
  if (!chunked) throw new Error('disk images are cut every 64 KiB');
  const bytes = await collect(chunked.read(Uint32Array.from(chosen)));
  expect(bytes.equals(Buffer.concat(chosen.map(chunkOf)))).toBe(true);
  const fetched = new Set(chosen.filter((chunk) => chunk < 30 || chunk >= 40)).size;
  expect(node.store.usage().presentBytes).toBe((fetched - 1) * CHUNK + 1024);
  expect(await collect(chunked.read(new Uint32Array()))).toHaveLength(0);
});

test('each chunk has its digest, and those of zeros have none', async () => {
  const { chunked } = await opened(image);
  const digests = Array.from({ length: 43 }, (_, i) => (i >= 30 && i < 40 ? Buffer.alloc(32) : digestOf(chunkOf(i))));
  expect(Buffer.concat(digests).equals(chunked?.digests ?? Buffer.alloc(0))).toBe(true);
});

test('an image that was cut by its content has no such chunks', async () => {
  expect((await opened(noise(10 * CHUNK, 3))).chunked).toBeUndefined();
});
