import { signImageRecord, type Manifest } from '@quarry/content';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { opened, targetOf, type OpenImageOptions } from './support/open-images.ts';
import { anyImage, diskImage, noise } from '../../image/test/support/any-image.ts';
import { connect, createFetchNode } from '../../image/test/support/fetch-node.ts';
import { plantCorruptPack } from '../../image/test/support/corrupt-pack.ts';
import { collect } from '../../image/test/support/streams.ts';
import { anyRef, createTestNode, ingestBytes, type TestNode } from '../../image/test/support/test-node.ts';
import { propertyRuns } from '../../../test/setup/property-runs.ts';

async function* readImage(
  node: TestNode,
  manifest: Manifest,
  options: OpenImageOptions = {},
): AsyncGenerator<Uint8Array> {
  const { id, dedupScope, imageBytes, hash } = manifest;
  const fields = { ref: anyRef, manifest: id, dedupScope, imageBytes, hash, publishedAtMs: 1 };
  const record = await signImageRecord(fields, node.signer);
  const find = async () => ({ record, manifest });
  const target = { ...targetOf(Buffer.alloc(0)), imageBytes };
  yield* (await opened({ ...connect(node, [], []), ...node }, target, { ...options, find })).bytes;
}

describe('image stream', () => {
  test('streams exactly the requested bytes, regardless of where the range starts and ends', async () => {
    await fc.assert(
      fc.property(
        anyImage,
        fc.double({ min: 0, max: 1, noNaN: true }),
        fc.double({ min: 0, max: 1, noNaN: true }),
        async (image, from, share) => {
          const node = createTestNode();
          const { manifest } = await ingestBytes(node, image);
          const offset = Math.floor(from * image.length);
          const length = Math.floor(share * (image.length - offset));
          const read = await collect(readImage(node, manifest, { offset, length }));
          expect(read.equals(image.subarray(offset, offset + length))).toBe(true);
          expect((await collect(readImage(node, manifest, { offset }))).equals(image.subarray(offset))).toBe(true);
        },
      ),
      { numRuns: propertyRuns(40) },
    );
  });

  test('never yields a buffer that is empty or larger than 1 MiB', async () => {
    const node = createTestNode();
    const image = Buffer.concat([diskImage(33, 1), Buffer.alloc(5 << 20), noise(1 << 20, 3)]);
    const { manifest } = await ingestBytes(node, image);
    const lengths: number[] = [];
    for await (const buffer of readImage(node, manifest, { offset: 1, length: image.length - 2 }))
      lengths.push(buffer.length);
    expect(Math.min(...lengths)).toBeGreaterThan(0);
    expect(Math.max(...lengths)).toBeLessThanOrEqual(1 << 20);
  });

  test('reads only the chunks that overlap the requested range', async () => {
    const seeder = createTestNode();
    const node = createTestNode();
    const { manifest } = await ingestBytes(seeder, diskImage(8, 1));
    const { chunk } = await plantCorruptPack(seeder, manifest, node.cache, { corruptChunk: 6 });
    expect((await collect(readImage(node, manifest, { length: chunk * 65536 }))).length).toBe(chunk * 65536);
    await expect(
      collect(readImage(node, manifest, { offset: chunk * 65536 + 65535, length: 1 })),
    ).rejects.toMatchObject({
      code: expect.stringMatching(/^IMAGE_(CHUNK_BAD|CHUNKS_ABSENT)$/), // either the refetch or the fill fails first
    });
  });

  test('replaces a corrupt chunk with one from a peer and continues streaming', async () => {
    const seeder = createTestNode();
    const node = createFetchNode(seeder, [seeder]);
    const image = diskImage(8, 1);
    const { manifest } = await ingestBytes(seeder, image);
    await plantCorruptPack(seeder, manifest, node.cache, { corruptChunk: 6 });
    expect((await collect(readImage(node, manifest))).equals(image)).toBe(true);
  });

  test.for([
    [-1, 1],
    [0, 524289],
    [524288, 1],
    [0.5, 1],
    [0, -1],
    [Number.NaN, 1],
  ])('rejects offset %d with length %d for an image of 524,288 bytes', async ([offset = 0, length = 0]) => {
    const node = createTestNode();
    const { manifest } = await ingestBytes(node, diskImage(8, 1));
    await expect(collect(readImage(node, manifest, { offset, length }))).rejects.toMatchObject({
      code: 'IMAGE_BAD_RANGE',
    });
  });

  test("releases the image's packs when the stream is closed early or aborted", async () => {
    const node = createTestNode();
    const { manifest } = await ingestBytes(node, diskImage(64, 1));
    for await (const buffer of readImage(node, manifest)) {
      expect(buffer.length).toBeGreaterThan(0);
      expect((await node.cache.evict(0)).evictedPacks).toBe(0);
      break;
    }
    const controller = new AbortController();
    await expect(
      (async () => {
        for await (const _ of readImage(node, manifest, { signal: controller.signal })) controller.abort('enough');
      })(),
    ).rejects.toBe('enough');
    expect((await node.cache.evict(0)).evictedPacks).toBe(1);
  });
});
