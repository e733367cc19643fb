import { createHash } from 'node:crypto';
import { imageRef, limits, publicScope } from '@quarry/content';
import { describe, expect, test } from 'vitest';
import { ingestImage, removeImage } from '../src/index.ts';
import { readImage } from './support/read-image.ts';
import type { ImageSource, IngestOptions } from '../src/index.ts';
import { diskImage, noise } from './support/any-image.ts';
import { streamOf } from './support/streams.ts';
import { anyRef, createTestNode, ingestBytes } from './support/test-node.ts';
import type { TestNode } from './support/test-node.ts';

const CHUNK = 65536;
const image = diskImage(40, 1);

/** Captures a node's packs, present chunks and records for comparison. */
async function holdings(node: TestNode): Promise<unknown> {
  const packs = [...node.cache.inventory()].map(
    ({ pack, present }) => `${pack} ${Buffer.from(present.bits).toString('hex')}`,
  );
  const records: string[] = [];
  for await (const { ref, manifest } of node.catalog.listRecords()) records.push(`${ref} ${manifest}`);
  return { packs: packs.sort(), records, usage: node.cache.usage() };
}

function ingest(
  node: TestNode,
  bytes: AsyncIterable<Uint8Array>,
  options: IngestOptions = {},
): ReturnType<typeof ingestImage> {
  const source: ImageSource = { ref: imageRef('snapshot'), dedupScope: publicScope, bytes, hash: 'sha512' };
  return ingestImage(node, source, { isDurable: false, ...options });
}

describe('ingest with confirmation', () => {
  test('publishes the size and hash of a stream of unknown length only after confirmation', async () => {
    const node = createTestNode();
    const { record, manifest } = await ingest(node, streamOf(image, [100_000]), {
      confirm: async () => expect(await node.catalog.findRecords(imageRef('snapshot'))).toEqual([]),
    });
    const value = createHash('sha512').update(image).digest('hex');
    expect(record).toMatchObject({ imageBytes: image.length, hash: { algorithm: 'sha512', value } });
    expect(await node.catalog.findRecords(imageRef('snapshot'))).toEqual([record]);
    expect((await readImage(node, manifest)).equals(image)).toBe(true);
  });

  test('refuses to sign an origin-reported hash with the cluster key without computing the hash', async () => {
    const node = createTestNode();
    const seeder = { ...node, signer: { ...node.signer, authority: node.signer } };
    const statedHash = async () => ({ algorithm: 'sha256', value: '00'.repeat(32) }) as const;
    const source = { ref: anyRef, dedupScope: publicScope, bytes: streamOf(image), statedHash };
    await expect(ingestImage(seeder, source)).rejects.toThrow(TypeError);
  });

  test("restores the node's previous state when confirmation is rejected", async () => {
    const node = createTestNode();
    await ingestBytes(node, image);
    const before = await holdings(node);
    const refused = new Error('Glance rejected the upload');
    const snapshot = Buffer.concat([image.subarray(0, 20 * CHUNK), noise(30 * CHUNK, 7)]);
    await expect(ingest(node, streamOf(snapshot), { confirm: () => Promise.reject(refused) })).rejects.toBe(refused);
    expect(await holdings(node)).toEqual(before);
  });

  test('keeps packs that a concurrently ingested image also uses when confirmation is rejected', async () => {
    const node = createTestNode();
    const refused = new Error('no');
    const confirm = async (): Promise<void> => {
      await ingestBytes(node, image, { ref: imageRef('the same') });
      throw refused;
    };
    await expect(ingest(node, streamOf(image), { confirm })).rejects.toBe(refused);
    const [record] = await node.catalog.findRecords(imageRef('the same'));
    const manifest = record && (await node.catalog.findManifest(record.manifest));
    if (!manifest) throw new Error('expected the other image to be in the catalog');
    expect((await readImage(node, manifest)).equals(image)).toBe(true);
  });

  test.for<readonly [string, boolean]>([
    ['its signer fails', true],
    ['its signer fails', false],
    ['it is aborted', true],
  ])(
    'removes finished packs only if discardOnFailure is set (the ingest fails because %s, discardOnFailure: %s)',
    async ([how, discardOnFailure]) => {
      const node = createTestNode();
      const before = await holdings(node);
      const controller = new AbortController();
      const sign: TestNode['signer']['sign'] = async (bytes) => {
        if (how === 'its signer fails') throw new Error('no key');
        controller.abort(new Error('told'));
        return await node.signer.sign(bytes);
      };
      const failing = { ...node, signer: { ...node.signer, sign } };
      const options = { discardOnFailure, signal: controller.signal };
      await expect(ingest(failing, streamOf(image), options)).rejects.toThrow(/told|no key/);
      if (discardOnFailure) expect(await holdings(node)).toEqual(before);
      else expect(node.cache.usage().packs).toBeGreaterThan(0);
    },
  );

  test('keeps packs shared with an image that is removed while the ingest awaits confirmation', async () => {
    const node = createTestNode();
    await ingestBytes(node, image);
    const snapshot = Buffer.concat([image, noise(4 * CHUNK, 3)]);
    const { manifest } = await ingest(node, streamOf(snapshot), {
      confirm: async () => expect((await removeImage(node, anyRef)).packs).toHaveLength(1),
    });
    expect((await readImage(node, manifest)).equals(snapshot)).toBe(true);
    expect(node.cache.usage().packs).toBe(2);
  });

  test.for(['before reading starts', 'partway through', 'because the image is too large'])(
    'closes the source when the ingest fails %s',
    async (when) => {
      const node = createTestNode();
      const controller = new AbortController();
      if (when === 'before reading starts') controller.abort(new Error('stop'));
      let isEnded = false;
      const pushed: AsyncIterable<Uint8Array> = {
        [Symbol.asyncIterator]: () => ({
          async next() {
            if (when === 'partway through') setImmediate(() => controller.abort(new Error('stop')));
            return { done: false, value: noise(100_000, 1) };
          },
          async return() {
            isEnded = true;
            return { done: true, value: undefined };
          },
        }),
      };
      const imageBytes = when === 'because the image is too large' ? limits.maxImageBytes + 1 : undefined;
      const source = { ref: anyRef, dedupScope: publicScope, bytes: pushed, imageBytes };
      await expect(ingestImage(node, source, { signal: controller.signal })).rejects.toThrow();
      expect(isEnded).toBe(true);
    },
  );
});

describe('removeImage', () => {
  test("removes the image's records, its manifest and the packs that no other image uses", async () => {
    const node = createTestNode();
    await ingestBytes(node, image);
    const base = await holdings(node);
    const ref = imageRef('snapshot');
    const snapshot = Buffer.concat([image.subarray(0, 30 * CHUNK), noise(10 * CHUNK, 3)]);
    const { manifest } = await ingestBytes(node, snapshot, { ref });
    const removed = await removeImage(node, ref);
    expect(removed).toMatchObject({ records: 1, bytes: 10 * CHUNK, pinnedPacks: [] });
    expect(removed.packs).toEqual(manifest.packs.slice(1));
    expect(await holdings(node)).toEqual(base);
    expect(await node.catalog.findManifest(manifest.id)).toBeUndefined();
    expect(await removeImage(node, ref)).toEqual({ records: 0, packs: [], bytes: 0, pinnedPacks: [] });
  });

  test('keeps packs that are pinned or that the same image uses under another name', async () => {
    const node = createTestNode();
    await ingestBytes(node, image);
    const { manifest } = await ingestBytes(node, image, { ref: imageRef('the same') });
    expect(await removeImage(node, anyRef)).toMatchObject({ records: 1, packs: [] });
    await node.cache.pin(manifest.packs, 'golden');
    expect(await removeImage(node, imageRef('the same'))).toMatchObject({
      records: 1,
      packs: [],
      pinnedPacks: manifest.packs,
    });
    expect(node.cache.usage().packs).toBe(1);
  });

  test('keeps versions of the image that the predicate does not select', async () => {
    const [node, other] = [createTestNode(), createTestNode()];
    await ingestBytes(node, image);
    const { manifest, record } = await ingestBytes(
      { ...other, cache: node.cache, catalog: node.catalog },
      diskImage(8, 2),
    );
    expect((await removeImage(node, anyRef, { which: (one) => one.manifest !== manifest.id })).packs).toHaveLength(1);
    expect(await node.catalog.findRecords(anyRef)).toEqual([record]);
    expect(node.cache.usage().packs).toBe(1);
  });
});
