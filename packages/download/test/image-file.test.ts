// A read returns each byte of the image as soon as it has arrived, and never fetches a chunk twice.
import { chunksOf, countChunks, createChunkSet, addChunk, rawImageRef, verifyPiece } from '@quarry/content';
import type { FetchPriority, PackDescriptor, PackId, PackCache, Swarm } from '@quarry/content';
import type { ImageRange } from '@quarry/image';
import { CodedError } from '@quarry/runtime';
import * as fc from 'fast-check';
import { describe, expect, test, vi } from 'vitest';
import { propertyRuns } from '../../../test/setup/property-runs.ts';
import { anyImage, diskImage } from '../../image/test/support/any-image.ts';
import {
  connect,
  createFetchNode,
  createMetadataOnlyPeer,
  type FetchNode,
} from '../../image/test/support/fetch-node.ts';
import { plantCorruptPack } from '../../image/test/support/corrupt-pack.ts';
import { collect } from '../../image/test/support/streams.ts';
import { anyRef, createTestNode, ingestBytes } from '../../image/test/support/test-node.ts';
import { openImageFile } from '../src/index.ts';
import { expectEnded, manualNode, MIB, settle, until } from './support/open-images.ts';

const CHUNK = 65_536;
const disk = diskImage(100, 1);
const seeder = createTestNode();
const found = await ingestBytes(seeder, disk);
const pack = found.manifest.packs[0] as PackId;
const descriptor = (await seeder.cache.findPack(pack)) as PackDescriptor;
const whole = [{ from: 0, to: disk.length }];
const chunkRange = (first: number, count = 1): ImageRange => ({ from: first * CHUNK, to: (first + count) * CHUNK });

/** Wraps a node to record its fetches. */
function watched(node: FetchNode) {
  const fetches: { readonly priority: FetchPriority | undefined; readonly chunks: number[] }[] = [];
  const fetch: Swarm['fetch'] = (wants, options) => {
    fetches.push({ priority: options?.priority, chunks: wants.flatMap(({ chunks }) => [...chunksOf(chunks)]) });
    return node.swarm.fetch(wants, options);
  };
  return { ...node, swarm: { ...node.swarm, fetch }, fetches };
}

test('concurrent reads return correct data even if chunks are corrupted, dropped or evicted in the meantime', async () => {
  const share = fc.double({ min: 0, max: 1, noNaN: true });
  const read = fc.record({ shares: fc.array(fc.tuple(share, share), { maxLength: 3 }), isUrgent: fc.boolean() });
  const round = fc.record({ reads: fc.array(read, { minLength: 1, maxLength: 3 }), dropped: fc.nat() });
  const property = fc.property(anyImage, fc.array(round, { minLength: 1, maxLength: 3 }), async (image, rounds) => {
    const source = createTestNode();
    const published = await ingestBytes(source, image);
    const node = createFetchNode(source, [source]);
    const [first] = published.manifest.packs;
    if (first) await plantCorruptPack(source, published.manifest, node.cache, { corruptChunk: 0 });
    await using file = openImageFile(node, published);
    const check = async ({ shares, isUrgent }: (typeof rounds)[number]['reads'][number]): Promise<void> => {
      const ranges = shares.map((pair) => pair.map((part) => Math.floor(part * image.length)).sort((a, b) => a - b));
      const wanted = ranges.map(([from = 0, to = 0]) => ({ from, to }));
      const expected = Buffer.concat(wanted.map(({ from, to }) => image.subarray(from, to)));
      expect((await collect(file.read(wanted, { isUrgent }))).equals(expected)).toBe(true);
    };
    for (const { reads, dropped } of rounds) {
      await Promise.all(reads.map(check));
      expect((await node.cache.evict(0)).evictedPacks).toBe(0);
      const chunks = createChunkSet((first && node.cache.present(first)?.chunkCount) ?? 1);
      for (let chunk = dropped % 3; chunk < chunks.chunkCount; chunk += 3) addChunk(chunks, chunk);
      if (first) await node.cache.dropChunks(first, chunks);
    }
  });
  await fc.assert(property, { numRuns: propertyRuns(40) });
});

test("does not request any descriptors if a file's descriptors would exceed the memory limit", async () => {
  const node = createFetchNode(seeder, [seeder]);
  await using file = openImageFile({ ...node, maxDescriptors: 0.5 }, found);
  await expect(file.fill()).rejects.toMatchObject({ code: 'IMAGE_TOO_LARGE' });
  expect(node.cache.usage().packs).toBe(0);
});

test('refuses a raw image whose extents would exceed the memory limit, but not the same file', async () => {
  const source = createTestNode();
  const alternating = Buffer.alloc(600 * CHUNK);
  for (let at = 0; at < alternating.length; at += 2 * CHUNK) alternating[at + CHUNK] = 1;
  alternating.write('55aa', 510, 'hex');
  const { record, manifest } = await ingestBytes(source, alternating);
  const deps = { ...createFetchNode(source, [source]), maxDescriptors: 1 };
  await using rawImage = openImageFile(deps, { manifest, record: { ...record, ref: rawImageRef(record.ref) } });
  await expect(rawImage.describe()).rejects.toThrow('too fragmented');
  await using file = openImageFile(deps, { manifest, record });
  await file.fill();
  expect(file.has({ from: 0, to: alternating.length })).toBe(true);
});

test('a read fetches only the chunks of its ranges, in a single fetch', async () => {
  const node = watched(createFetchNode(seeder, [seeder]));
  await using file = openImageFile(node, found);
  await collect(file.read([chunkRange(20), chunkRange(3, 3), { from: 41 * CHUNK - 1, to: 41 * CHUNK + 1 }]));
  expect(node.fetches).toEqual([{ priority: 'normal', chunks: [3, 4, 5, 20, 40, 41] }]);
  expect(file.progress()).toEqual({ peer: 6 * CHUNK, seeder: 0, origin: 0, missingBytes: 0 });
  expect([file.has(chunkRange(3, 3)), file.has(chunkRange(3, 4))]).toEqual([true, false]);
});

test('a reader receives each chunk as it arrives, without waiting for the rest of its piece', async () => {
  const node = manualNode(seeder);
  await using file = openImageFile(node, found);
  const blocks = file.read(whole);
  for (let chunk = 0; chunk < 6; chunk += 1) {
    const next = blocks.next();
    await until(() => node.swarm.wanted.length === 1);
    const bytes = disk.subarray(chunk * CHUNK, (chunk + 1) * CHUNK);
    const { chunksPerPiece } = descriptor;
    const piece = Math.floor(chunk / chunksPerPiece);
    await node.cache.writePiece(verifyPiece(descriptor, piece, 1 << (chunk % chunksPerPiece), bytes));
    expect(bytes.equals((await next).value ?? Buffer.alloc(0))).toBe(true);
  }
  await blocks.return();
  await file.close();
  await expectEnded(node);
});

test.for([10, 25])(
  'two concurrent fills count each byte once when the first fill is aborted after %d of 25 pieces',
  async (pieces) => {
    const node = manualNode(seeder);
    await using file = openImageFile(node, found);
    const first = new AbortController();
    const fills = Promise.allSettled([file.fill(whole, { signal: first.signal }), file.fill(whole)]);
    await until(() => node.swarm.wanted.length === 2);
    for (let piece = 0; piece < descriptor.pieceCount; piece += 1) {
      if (piece === pieces) first.abort();
      await settle();
      await node.swarm.deliver(pack, piece);
    }
    await fills;
    expect(file.progress().peer).toBe(disk.length);
  },
);

describe('urgent reads', () => {
  test('scattered urgent reads fetch only their own chunks', async () => {
    const node = watched(createFetchNode(seeder, [seeder]));
    await using file = openImageFile(node, found);
    const chunks = [90, 2, 70, 30, 50];
    for (const chunk of [...chunks, ...chunks]) await collect(file.read([chunkRange(chunk)], { isUrgent: true }));
    expect(node.fetches).toEqual(chunks.map((chunk) => ({ priority: 'urgent', chunks: [chunk] })));
  });

  test.for([CHUNK / 16, CHUNK, MIB])(
    'sequential urgent reads of %d bytes trigger readahead and count each byte once',
    async (length) => {
      const node = watched(createFetchNode(seeder, [seeder]));
      await using file = openImageFile(node, found);
      for (let from = 0; from < disk.length; from += length) {
        const to = Math.min(disk.length, from + length);
        expect((await collect(file.read([{ from, to }], { isUrgent: true }))).equals(disk.subarray(from, to))).toBe(
          true,
        );
        if (to % CHUNK === 0) await settle();
      }
      const urgent = node.fetches.filter(({ priority }) => priority === 'urgent').flatMap(({ chunks }) => chunks);
      expect(urgent.length * CHUNK).toBeLessThanOrEqual(2 * Math.max(CHUNK, length) + CHUNK);
      expect(file.progress().peer).toBe(disk.length);
    },
  );

  test.for(['addPack', 'writePiece', 'readChunks', 'findChunks', 'findPack'] as const)(
    "urgent reads succeed while the cache's %s fails, but normal reads do not",
    async (call) => {
      const bare = createTestNode();
      const fail = (): Promise<never> => Promise.reject(new CodedError('CACHE_IO', 'the disk fails'));
      const cache: PackCache = { ...bare.cache, [call]: fail };
      const node = connect({ ...bare, cache }, [seeder], [seeder]);
      await using file = openImageFile(node, found);
      const range = { from: 3 * CHUNK + 7, to: 9 * CHUNK + 1 };
      const bytes = await collect(file.read([range], { isUrgent: true }));
      expect(bytes.equals(disk.subarray(range.from, range.to))).toBe(true);
      await expect(collect(file.read([range]))).rejects.toThrow('the disk fails');
    },
  );

  test.for(['addPack', 'findPack'] as const)(
    "urgent reads download a descriptor only once while the cache's %s fails",
    async (call) => {
      const bare = createTestNode();
      const cache: PackCache = { ...bare.cache, [call]: () => Promise.reject(new CodedError('CACHE_IO', 'it fails')) };
      const node = connect({ ...bare, cache }, [seeder], [seeder]);
      const findDescriptor = vi.spyOn(node.swarm, 'findDescriptor');
      await using file = openImageFile(node, found);
      for (const chunk of [90, 2, 70]) await collect(file.read([chunkRange(chunk)], { isUrgent: true }));
      expect(findDescriptor).toHaveBeenCalledTimes(1);
    },
  );

  test('an urgent read completes if the cache becomes unavailable after its last block', async () => {
    const loss = new AbortController();
    await using file = openImageFile({ ...createFetchNode(seeder, [seeder]), cacheLoss: () => loss.signal }, found);
    const blocks = file.read([chunkRange(1)], { isUrgent: true });
    await blocks.next();
    loss.abort(new CodedError('CACHE_IO', 'the disk hangs'));
    expect((await blocks.next()).done).toBe(true);
  });

  test('an urgent read that is blocked on a hung disk continues once the cache is reported unavailable', async () => {
    const bare = createTestNode();
    const hanging = Promise.withResolvers<never>();
    const loss = new AbortController();
    const writePiece = (): Promise<never> => {
      loss.abort(new CodedError('CACHE_IO', 'the disk hangs'));
      return hanging.promise;
    };
    const node = connect({ ...bare, cache: { ...bare.cache, writePiece } }, [seeder], [seeder]);
    await using file = openImageFile({ ...node, cacheLoss: () => loss.signal }, found);
    const bytes = await collect(file.read([chunkRange(5)], { isUrgent: true }));
    expect(bytes.equals(disk.subarray(5 * CHUNK, 6 * CHUNK))).toBe(true);
    hanging.reject(loss.signal.reason);
  });
});

describe('corrupt chunk in the cache', () => {
  test('refetches only the corrupt chunk during a long read', async () => {
    const node = watched(createFetchNode(seeder, [seeder]));
    await plantCorruptPack(seeder, found.manifest, node.cache, { corruptChunk: 6 });
    await using file = openImageFile(node, found);
    expect((await collect(file.read(whole))).equals(disk)).toBe(true);
    expect(node.fetches.map(({ chunks }) => chunks)).toEqual([[6]]);
    expect((await node.cache.verify()).badChunks).toEqual([]);
  });

  test('detects a corrupt chunk in a pack that was discarded while the file was open', async () => {
    const node = createFetchNode(seeder, [seeder]);
    await plantCorruptPack(seeder, found.manifest, node.cache, { corruptChunk: 3 });
    await using file = openImageFile(node, found);
    await node.cache.discard([pack]);
    expect((await collect(file.read(whole))).equals(disk)).toBe(true);
  });

  test('fails the read and drops the corrupt chunk if no host has an intact copy', async () => {
    const node = createFetchNode(seeder, [await createMetadataOnlyPeer(seeder, found.manifest)]);
    await plantCorruptPack(seeder, found.manifest, node.cache, { corruptChunk: 6 });
    await using file = openImageFile(node, found);
    await expect(collect(file.read(whole))).rejects.toMatchObject({ code: 'IMAGE_CHUNK_BAD' });
    await expect(collect(file.read(whole))).rejects.toMatchObject({ code: 'IMAGE_CHUNKS_ABSENT' });
  });

  test('fails the read if this host corrupts the chunk after every download', async () => {
    const node = createFetchNode(seeder, [seeder]);
    await openImageFile(node, found).fill();
    const readChunks: PackCache['readChunks'] = async (...args) => (await node.cache.readChunks(...args)).fill(7, 0, 9);
    await using file = openImageFile({ ...node, cache: { ...node.cache, readChunks } }, found);
    await expect(collect(file.read(whole))).rejects.toMatchObject({ code: 'IMAGE_CHUNK_BAD' });
  });
});

test('fails a read if the cache loses its chunks after every download', async () => {
  const node = createFetchNode(seeder, [seeder]);
  const readable: PackCache['readable'] = () => createChunkSet(100);
  await using file = openImageFile({ ...node, cache: { ...node.cache, readable } }, found);
  await expect(collect(file.read([chunkRange(3)]))).rejects.toThrow(`loses byte ${3 * CHUNK} of the image`);
});

test('closing a file aborts its reads, fills and readahead, and releases its packs', async () => {
  const node = manualNode(seeder);
  const file = openImageFile(node, found);
  const urgent = [0, 1].map((i) => collect(file.read([chunkRange(16 * i, 16)], { isUrgent: true })));
  const calls = Promise.allSettled([...urgent, collect(file.read(whole)), file.fill(whole, { isBackground: true })]);
  await until(() => node.swarm.wanted.length === 5);
  await file.close();
  for (const call of await calls) expect(call).toMatchObject({ reason: { message: 'the image file is closed' } });
  await expectEnded(node);
});

test.for([true, false])(
  'adds the image to the catalog only if the caller requests it (isListed: %s)',
  async (isListed) => {
    const node = createFetchNode(seeder, [seeder]);
    await using file = openImageFile(node, found, { isListed });
    await file.fill();
    expect(await node.catalog.findRecords(anyRef)).toHaveLength(Number(isListed));
    expect(countChunks(node.cache.present(pack) ?? createChunkSet(1))).toBe(100);
  },
);
