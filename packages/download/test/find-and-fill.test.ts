import { createHash } from 'node:crypto';
import {
  createManifestBuilder,
  dedupScope,
  rawImageRef,
  imageRef,
  publicScope,
  signImageRecord,
} from '@quarry/content';
import type { ImageHash, ImageRecord, PackId, Swarm } from '@quarry/content';
import { createMemoryOrigin } from '@quarry/content/memory';
import type { MemoryOriginOptions } from '@quarry/content/memory';
import { describe, expect, test } from 'vitest';
import { ingestImage } from '@quarry/image';
import { findRawImageWhenSigned, type FetchByteCounts } from '../src/index.ts';
import { fillImage } from './support/fill-image.ts';
import { readImage } from '../../image/test/support/read-image.ts';
import { diskImage, noise } from '../../image/test/support/any-image.ts';
import { connect, createFetchNode, createMetadataOnlyPeer } from '../../image/test/support/fetch-node.ts';
import { streamOf } from '../../image/test/support/streams.ts';
import { createBrokenOrigin, watchOrigin } from './support/watched-origin.ts';
import type { WatchedOrigin } from './support/watched-origin.ts';
import { anyRef, createTestNode, ingestBytes } from '../../image/test/support/test-node.ts';
import type { TestNode } from '../../image/test/support/test-node.ts';

const image = diskImage(20, 1);
const untrusted = createTestNode();

function sha512(bytes: Uint8Array): ImageHash {
  return { algorithm: 'sha512', value: createHash('sha512').update(bytes).digest('hex') };
}

function originWith(bytes: Uint8Array, options: MemoryOriginOptions = {}): WatchedOrigin {
  const origin = createMemoryOrigin(options);
  origin.put(anyRef, bytes);
  return watchOrigin(origin);
}

async function seederOf(bytes: Uint8Array, hash?: ImageHash['algorithm']): Promise<TestNode> {
  const seeder = createTestNode();
  await ingestBytes(seeder, bytes, hash ? { hash } : {});
  return seeder;
}

describe('image record selection', () => {
  test('accepts a record from a trusted publisher without an origin', async () => {
    const seeder = await seederOf(image);
    const fetched = await fillImage(createFetchNode(seeder, [seeder]), anyRef);
    expect(fetched).toMatchObject({ report: { wantedBytes: image.length } });
  });

  test('rejects a record from an untrusted publisher', async () => {
    const seeder = await seederOf(image);
    const node = createFetchNode(untrusted, [seeder]);
    await expect(fillImage(node, anyRef)).rejects.toMatchObject({
      code: 'IMAGE_UNTRUSTED',
      message: expect.stringContaining('no seeder of this cluster has signed image noble.img'),
      details: { ref: anyRef },
    });
    expect(await node.catalog.findRecords(anyRef)).toEqual([]);
  });

  test('ignores a record once the origin reports a different hash or size', async () => {
    for (const [bytes, hash] of [
      [diskImage(20, 2), 'sha512'],
      [diskImage(21, 1), undefined],
    ] as const) {
      const seeder = await seederOf(image, hash);
      const node = { ...createFetchNode(seeder, [seeder]), origin: originWith(bytes) };
      await expect(fillImage(node, anyRef)).rejects.toMatchObject({
        code: 'IMAGE_NOT_FOUND',
        details: { staleRecords: 1 },
      });
    }
  });

  test('prefers the newer of two versions from trusted publishers, even if the older one is cached locally', async () => {
    const [old, young] = [await seederOf(image), createTestNode()];
    await young.clock.advance(1000);
    const { record } = await ingestBytes(young, diskImage(20, 2));
    const node = createFetchNode(old, [old]);
    await fillImage(node, anyRef);
    expect((await fillImage(connect(node, [old, young], [old, young]), anyRef)).record).toEqual(record);
  });

  test('reports when two seeders publish different images under the same name', async () => {
    const [one, other] = [await seederOf(image), await seederOf(diskImage(20, 2))];
    const among = connect(createFetchNode(one, [one]), [one, other], [one, other]);
    expect((await fillImage(among, anyRef)).nameConflicts).toBe(1);
    expect((await fillImage(createFetchNode(one, [one]), anyRef)).nameConflicts).toBe(0);
  });

  test('ignores a record with an invalid signature', async () => {
    const seeder = await seederOf(image);
    const [record] = await seeder.catalog.findRecords(anyRef);
    const forged: ImageRecord = { ...(record as ImageRecord), publishedAtMs: 9e12 };
    const node = createFetchNode(seeder, [seeder]);
    await expect(fillImage(node, forged)).rejects.toMatchObject({ code: 'IMAGE_NOT_FOUND' });
    expect((await fillImage(node, record as ImageRecord)).record).toEqual(record);
  });

  test('ignores a record that belongs to a different image', async () => {
    const seeder = await seederOf(image);
    const node = createFetchNode(seeder, [seeder]);
    const [record] = await seeder.catalog.findRecords(anyRef);
    const swarm = { ...node.swarm, findRecords: async () => [record as ImageRecord] };
    await expect(fillImage({ ...node, swarm }, imageRef('other'))).rejects.toMatchObject({
      code: 'IMAGE_NOT_FOUND',
    });
  });

  test('queries peers with the size and hash from the origin, which are needed to find a private image', async () => {
    const seeder = await seederOf(image, 'sha512');
    const node = createFetchNode(seeder, [seeder]);
    const requested: unknown[] = [];
    const swarm: typeof node.swarm = {
      ...node.swarm,
      findRecords: async (ref, options) => {
        requested.push([ref, options?.imageBytes, options?.hash]);
        return node.swarm.findRecords(ref, options);
      },
    };
    await fillImage({ ...node, swarm, origin: originWith(image) }, anyRef);
    expect(requested).toEqual([[anyRef, image.length, sha512(image)]]);
  });

  test('skips a record that does not match its manifest', async () => {
    const seeder = await seederOf(image);
    const [record] = await seeder.catalog.findRecords(anyRef);
    const { publisher: _publisher, signature: _signature, ...fields } = record as ImageRecord;
    const wrong = await signImageRecord(
      { ...fields, imageBytes: 5, publishedAtMs: fields.publishedAtMs + 1 },
      seeder.signer,
    );
    await seeder.catalog.putRecord(wrong);
    await expect(fillImage(createFetchNode(seeder, [seeder]), anyRef)).rejects.toMatchObject({
      code: 'IMAGE_UNKNOWN_LAYOUT',
    });
  });
});

describe('image source selection', () => {
  test('finds a raw image that the seeder builds on request', async () => {
    const seeder = createTestNode();
    const node = createFetchNode(seeder, [seeder]);
    const key = { ref: anyRef, imageBytes: 1, hash: { algorithm: 'sha512', value: 'ab'.repeat(64) } } as const;
    const source = { ref: rawImageRef(anyRef), dedupScope: publicScope, bytes: streamOf(image), rawImageOf: key };
    const awaitSignature: Swarm['awaitSignature'] = async (_, { awaitsRawImage }) => {
      if (awaitsRawImage) await ingestImage(seeder, source);
    };
    const deps = { ...node, swarm: { ...node.swarm, awaitSignature } };
    const found = await findRawImageWhenSigned(deps, { ...key, dedupScope: publicScope }, { stallMs: 1000 });
    expect([found?.record.ref, found?.manifest.imageBytes]).toEqual([source.ref, image.length]);
  });

  test('fails without reading from the origin if no seeder has signed the image', async () => {
    const node = { ...createFetchNode(untrusted, []), origin: originWith(image) };
    await expect(fillImage(node, anyRef)).rejects.toMatchObject({ code: 'IMAGE_NOT_FOUND' });
    expect(node.origin.sentBytes).toBe(0);
  });

  test('reads chunks that no peer has from the origin, combining adjacent chunks into one request', async () => {
    const seeder = createTestNode();
    const { manifest } = await ingestBytes(seeder, image, { hash: 'sha512' });
    const origin = originWith(image);
    const node = { ...createFetchNode(seeder, [await createMetadataOnlyPeer(seeder, manifest)]), origin };
    const { report } = await fillImage(node, anyRef);
    expect(report).toMatchObject({
      bytesBySource: { local: 0, peer: 0, seeder: 0, origin: image.length },
    });
    expect(origin.reads.map(({ length }) => length / 65536)).toEqual([20]);
    expect((await readImage(node, manifest)).equals(image)).toBe(true);
  });

  test('fails if peers have the manifest and descriptors but not all of the chunks', async () => {
    const seeder = createTestNode();
    const { manifest } = await ingestBytes(seeder, image);
    const node = createFetchNode(seeder, [await createMetadataOnlyPeer(seeder, manifest)]);
    await expect(fillImage(node, anyRef)).rejects.toMatchObject({
      code: 'IMAGE_CHUNKS_ABSENT',
      canRetry: true,
      details: { packs: manifest.packs },
      cause: { code: 'SWARM_NO_SOURCE' },
    });
    // The image's metadata is now stored locally, so the fill succeeds as soon as a peer has the chunks again.
    expect((await fillImage(connect(node, [seeder], [seeder]), anyRef)).report.bytesBySource.peer).toBe(image.length);
  });

  test('rejects origin data that does not match the manifest', async () => {
    const seeder = createTestNode();
    const { manifest } = await ingestBytes(seeder, image);
    const other = diskImage(20, 2);
    const origin = originWith(other, { hasHashes: false });
    const node = { ...createFetchNode(seeder, [await createMetadataOnlyPeer(seeder, manifest)]), origin };
    await expect(fillImage(node, anyRef)).rejects.toMatchObject({ code: 'IMAGE_ORIGIN_MISMATCH' });
    expect(node.cache.usage().presentBytes).toBe(0);
  });

  test('fetches from peers when the origin is down', async () => {
    const seeder = await seederOf(image);
    const node = { ...createFetchNode(seeder, [seeder]), origin: createBrokenOrigin() };
    expect((await fillImage(node, anyRef)).report.bytesBySource.peer).toBe(image.length);
    const isolated = { ...createFetchNode(seeder, []), origin: node.origin };
    await expect(fillImage(isolated, anyRef)).rejects.toMatchObject({
      code: 'IMAGE_NOT_FOUND',
      cause: { code: 'ORIGIN_UNAVAILABLE' },
    });
  });

  test('fails if no peer has the descriptor of a pack that the manifest lists', async () => {
    const seeder = createTestNode();
    const { manifest } = await ingestBytes(seeder, image, { hash: 'sha512' });
    const forgetful = createTestNode();
    await forgetful.catalog.putManifest(manifest);
    for await (const record of seeder.catalog.listRecords()) await forgetful.catalog.putRecord(record);
    const node = createFetchNode(seeder, [forgetful]);
    await expect(fillImage(node, anyRef)).rejects.toMatchObject({ code: 'IMAGE_UNKNOWN_LAYOUT', canRetry: true });
  });

  test('uses peers that appear before the search times out', async () => {
    const seeder = await seederOf(image, 'sha512');
    const peers: TestNode[] = [];
    const node = { ...createFetchNode(seeder, peers), origin: originWith(image) };
    const fetching = fillImage(node, anyRef, { searchMs: 5000 });
    await node.clock.advance(2000);
    peers.push(seeder);
    await node.clock.advance(1000);
    expect((await fetching).report).toMatchObject({ bytesBySource: { peer: image.length, origin: 0 } });
  });

  test('stops searching for an image when the search times out or is aborted', async () => {
    const node = createFetchNode(untrusted, []);
    const fetching = expect(fillImage(node, anyRef, { searchMs: 5000 })).rejects.toMatchObject({
      code: 'IMAGE_NOT_FOUND',
    });
    await node.clock.advance(5000);
    await fetching;
    const controller = new AbortController();
    const stopped = expect(fillImage(node, anyRef, { searchMs: 5000, signal: controller.signal })).rejects.toBe('stop');
    await node.clock.advance(100);
    controller.abort('stop');
    await stopped;
  });
});

describe('chunk fetch', () => {
  test('protects its packs from eviction only while the fetch is running', async () => {
    const seeder = await seederOf(image);
    const node = createFetchNode(seeder, [seeder]);
    const evictions: number[] = [];
    const onCounts = (): void => void node.cache.evict(0).then(({ evictedBytes }) => evictions.push(evictedBytes));
    await fillImage(node, anyRef, { onCounts });
    expect(evictions.length).toBeGreaterThan(0);
    expect(evictions.every((bytes) => bytes === 0)).toBe(true);
    expect((await node.cache.evict(0)).evictedBytes).toBe(image.length);
  });

  test('reports monotonic progress from the start of the fetch to its completion', async () => {
    const seeder = await seederOf(image);
    const node = createFetchNode(seeder, [seeder]);
    await ingestBytes(node, Buffer.concat([image.subarray(0, 10 * 65536), noise(65536, 8)]), { ref: imageRef('half') });
    const seen: FetchByteCounts[] = [];
    await fillImage(node, anyRef, { onCounts: (counts) => seen.push(counts) });
    expect(seen[0]).toMatchObject({ wantedBytes: image.length, presentBytes: 0, bytesBySource: { local: 0, peer: 0 } });
    expect(seen.at(-1)?.bytesBySource).toMatchObject({ local: 10 * 65536, peer: image.length - 10 * 65536 });
    const totals = seen.map(({ bytesBySource }) => bytesBySource.local + bytesBySource.peer);
    expect(totals).toEqual(totals.toSorted((a, b) => a - b));
  });
});

describe('private image of a project', () => {
  const red = dedupScope('project:red');

  test('fetches a private image using the pack secrets from its manifest', async () => {
    const seeder = createTestNode();
    const { manifest } = await ingestImage(seeder, { ref: anyRef, dedupScope: red, bytes: streamOf(image) });
    const node = createFetchNode(seeder, [seeder]);
    const fetched = await fillImage(node, anyRef);
    expect(fetched.manifest).toEqual(manifest);
    expect((await readImage(node, fetched.manifest)).equals(image)).toBe(true);
    for (const [pack, secret] of manifest.secrets) expect(node.cache.access(pack)).toEqual({ kind: 'secret', secret });
  });

  test('rejects a manifest that lists private packs without their secrets, even if the packs are cached', async () => {
    const node = createTestNode();
    const { manifest } = await ingestImage(node, { ref: anyRef, dedupScope: red, bytes: streamOf(image) });
    const forger = createTestNode();
    const builder = createManifestBuilder({ dedupScope: red, chunker: manifest.chunker });
    for (let chunk = 0; chunk < 20; chunk += 1) builder.addChunk(manifest.packs[0] as PackId, chunk, 65536);
    const forged = builder.build();
    const { imageBytes, hash, id } = forged;
    const fields = { ref: imageRef('forged'), dedupScope: red, imageBytes, hash, manifest: id, publishedAtMs: 1 };
    await forger.catalog.putManifest(forged);
    await forger.catalog.putRecord(await signImageRecord(fields, forger.signer));
    await expect(fillImage(connect(node, [forger], [forger]), fields.ref)).rejects.toMatchObject({
      code: 'IMAGE_BAD_MANIFEST',
    });
    await expect(readImage(node, forged)).rejects.toMatchObject({ code: 'IMAGE_BAD_MANIFEST' });
  });
});
