import { dedupScope } from '@quarry/content';
import type { PackDescriptor, PackId } from '@quarry/content';
import { ingestImage, type VerifiedBlock } from '@quarry/image';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { propertyRuns } from '../../../test/setup/property-runs.ts';
import { anyImage, diskImage } from '../../image/test/support/any-image.ts';
import { createFetchNode } from '../../image/test/support/fetch-node.ts';
import { readImage } from '../../image/test/support/read-image.ts';
import { streamOf } from '../../image/test/support/streams.ts';
import { anyRef, createTestNode, type TestNode } from '../../image/test/support/test-node.ts';
import { fillFromBlocks, fillFromManifest, fillFromSwarm, type DescribedManifest } from '../src/fill-manifest.ts';
import { createDownloadTable } from '../src/history/index.ts';

const CHUNK = 65_536;
const { signal } = new AbortController();
const runs = { numRuns: propertyRuns(10) };
const anyBlockBytes = fc.oneof(fc.constant(CHUNK), fc.integer({ min: 1000, max: 20 * CHUNK }));
const DIFFERS = { code: 'IMAGE_ORIGIN_MISMATCH' };
/** Layout: data, zeros, data, and then zeros that end in the middle of a chunk. */
const sparse = Buffer.concat([diskImage(2, 1), Buffer.alloc(2 * CHUNK), diskImage(1, 2), Buffer.alloc(CHUNK + 512)]);

/** Ingests the data as a private image, so that each host chunks it into different packs. */
async function ingestPrivate(bytes: Uint8Array, node: TestNode = createTestNode()): Promise<DescribedManifest> {
  const source = { ref: anyRef, dedupScope: dedupScope('project:a'), bytes: streamOf(bytes), imageBytes: bytes.length };
  const { manifest } = await ingestImage(node, source);
  const descriptors = new Map<PackId, PackDescriptor>();
  for (const pack of manifest.packs) descriptors.set(pack, (await node.cache.findPack(pack)) as PackDescriptor);
  return { manifest, descriptors };
}

/** Splits the data into blocks, yielding all-zero blocks as holes. */
async function* blocksOf(bytes: Uint8Array, blockBytes: number): AsyncGenerator<VerifiedBlock> {
  const zeros = Buffer.alloc(blockBytes);
  for (let offset = 0; offset < bytes.length; offset += blockBytes) {
    const block = bytes.subarray(offset, offset + blockBytes);
    const isHole = zeros.subarray(0, block.length).equals(block);
    yield { offset, length: block.length, bytes: isHole ? undefined : block };
  }
}

async function fill(image: DescribedManifest, blocks: AsyncIterable<VerifiedBlock>) {
  const node = createTestNode();
  await fillFromBlocks(node, image, blocks, { signal });
  return node;
}

describe('fillFromBlocks', () => {
  test('reproduces any image from blocks of any size', async () => {
    const property = fc.property(anyImage, anyBlockBytes, async (bytes, blockBytes) => {
      const image = await ingestPrivate(bytes);
      const node = await fill(image, blocksOf(bytes, blockBytes));
      expect((await readImage(node, image.manifest)).equals(bytes)).toBe(true);
    });
    await fc.assert(property, runs);
  });

  test('rejects a file that has a hole where the image has data', async () => {
    const image = await ingestPrivate(sparse);
    await fill(image, blocksOf(sparse, CHUNK));
    const holed = Buffer.from(sparse).fill(0, 0, CHUNK / 2);
    await expect(fill(image, blocksOf(holed, CHUNK / 2))).rejects.toMatchObject(DIFFERS);
  });

  test('rejects a file in which one byte differs, whether in a chunk or in a zero run', async () => {
    const image = await ingestPrivate(sparse);
    const edges = Array.from({ length: 7 }, (_, chunk) => [chunk * CHUNK, (chunk + 1) * CHUNK - 1]).flat();
    const examples = edges.map((at): [number, number] => [Math.min(at, sparse.length - 1), CHUNK]);
    const anyPosition = fc.noBias(fc.nat(sparse.length - 1));
    const property = fc.property(anyPosition, anyBlockBytes, async (at, blockBytes) => {
      const changed = Buffer.from(sparse);
      changed[at] = (changed[at] ?? 0) ^ 1;
      await expect(fill(image, blocksOf(changed, blockBytes))).rejects.toMatchObject(DIFFERS);
    });
    await fc.assert(property, { examples, numRuns: examples.length + propertyRuns(30) });
  });

  test('rejects a file that has a hole in place of an entire chunk', async () => {
    const punched = Buffer.from(sparse).fill(0, CHUNK, 2 * CHUNK);
    await expect(fill(await ingestPrivate(sparse), blocksOf(punched, CHUNK))).rejects.toMatchObject(DIFFERS);
  });

  test.for([0, 1, CHUNK, 3 * CHUNK, sparse.length - 1])('rejects a file that is truncated to %i bytes', async (end) => {
    await expect(fill(await ingestPrivate(sparse), blocksOf(sparse.subarray(0, end), CHUNK))).rejects.toMatchObject(
      DIFFERS,
    );
  });
});

test('fillFromManifest copies chunks from another manifest of the same image, but not from other private packs', async () => {
  const node = createTestNode();
  const own = await ingestPrivate(sparse, node);
  const signed = await ingestPrivate(sparse);
  expect(signed.manifest.packs).not.toEqual(own.manifest.packs);
  const ownBytes = node.cache.usage().presentBytes;
  await fillFromManifest(node, signed, (await ingestPrivate(diskImage(1, 3))).manifest, { signal });
  expect(node.cache.usage().presentBytes).toBe(ownBytes);
  await fillFromManifest(node, signed, own.manifest, { signal });
  await node.cache.discard(own.manifest.packs);
  expect((await readImage(node, signed.manifest)).equals(sparse)).toBe(true);
});

test("fillFromSwarm fetches a manifest's chunks from a peer without an image record, and fails if no peer has them", async () => {
  const peer = createTestNode();
  const image = await ingestPrivate(sparse, peer);
  const node = createFetchNode(createTestNode(), [peer]);
  const downloads = createDownloadTable(node);
  await fillFromSwarm({ ...node, downloads }, image, { ref: anyRef, signal });
  expect((await readImage(node, image.manifest)).equals(sparse)).toBe(true);
  const isolated = createFetchNode(createTestNode(), []);
  await expect(fillFromSwarm({ ...isolated, downloads }, image, { ref: anyRef, signal })).rejects.toMatchObject({
    code: 'IMAGE_CHUNKS_ABSENT',
  });
  expect(downloads.history()).toMatchObject([{ via: 'seed', result: 'ok' }, { result: 'failed' }]);
});
