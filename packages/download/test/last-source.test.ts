// Tests a signed snapshot whose chunks no host has, using the real tracker, fetcher and download on a virtual clock.
import { imageRef } from '@quarry/content';
import { CodedError } from '@quarry/runtime';
import { describe, expect, test } from 'vitest';
import { diskImage } from '../../image/test/support/any-image.ts';
import { connect, createFetchNode } from '../../image/test/support/fetch-node.ts';
import { collect } from '../../image/test/support/streams.ts';
import { createTestNode, ingestBytes } from '../../image/test/support/test-node.ts';
import { createFetchCluster } from '../../tracker/test/support/fetch-cluster.ts';
import { limitedOrigin, openImageFile } from '../src/index.ts';
import { createCountedReads } from './support/counted-reads.ts';
import { createModelStore, type StoreModel } from './support/model-store.ts';
import { MIB, opened, targetOf } from './support/open-images.ts';

// Every other MiB of the snapshot differs from the base image, so pack order differs from file order.
const baseImage = diskImage(96, 1);
const snapshot = Buffer.from(baseImage);
const changes = [1, 3, 5].map((at) => ({ from: at * MIB, to: (at + 1) * MIB }));
for (const { from } of changes) snapshot.set(diskImage(16, from), from);
const target = targetOf(snapshot);
const seeder = createTestNode();
const base = await ingestBytes(seeder, baseImage, { ref: imageRef('base') });
const found = await ingestBytes(seeder, snapshot, { hash: 'sha512' });

const FILES = { name: 'files', hasRanges: true, firstByteMs: 10, maxRequests: 12 };
const RBD = { name: 'RBD', hasRanges: false, firstByteMs: 10, maxRequests: 1 };
// Two requests are allowed, because the first one is needed to detect that the store is slow.
const CINDER = { name: 'Cinder', hasRanges: true, firstByteMs: 5000, maxRequests: 2 };

async function startHost(model: StoreModel) {
  const { start, clock } = createFetchCluster();
  await start('s', { role: 'seeder' });
  const { cache, fetcher } = await start('a');
  await clock.advance(4000);
  const known = createFetchNode(seeder, [seeder]);
  const reads = createCountedReads();
  const node = { ...known, cache, clock, reads, swarm: { ...known.swarm, fetch: fetcher.fetch } };
  const { origin, counts } = createModelStore(clock, snapshot, model);
  const run = async <T>(work: Promise<T>): Promise<T> => {
    let isOver = false;
    void Promise.allSettled([work]).then(() => (isOver = true));
    while (!isOver) await clock.advance(250);
    return await work;
  };
  const download = async (deps = node): Promise<void> => {
    const bytes = await run(opened(deps, target, { origin }).then((stream) => collect(stream.bytes)));
    expect(bytes.equals(snapshot)).toBe(true);
  };
  const fileOrigin = { reader: limitedOrigin(origin, reads), image: target };
  return { node, counts, run, download, openFile: () => openImageFile(node, found, { origin: fileOrigin }) };
}

describe.for([FILES, RBD, CINDER])('snapshot available only from Glance ($name store)', (model) => {
  const expectSingleRead = (counts: { requests: number; sentBytes: number }): void => {
    expect(counts.sentBytes).toBeLessThanOrEqual(snapshot.length);
    expect(counts.requests).toBeLessThanOrEqual(model.maxRequests);
  };

  test.for([1, 400, 3000])(
    'downloads the snapshot without delay and reads it from Glance only once (%i ms per block)',
    async (blockMs) => {
      const { node, counts, download } = await startHost({ ...model, blockMs });
      const beganMs = node.clock.now();
      await download();
      expectSingleRead(counts);
      expect(node.clock.now() - beganMs).toBeLessThan(2 * model.firstByteMs + 72 * blockMs + 2000);
      expect(node.reads.stats).toEqual({ budgetedBytes: counts.sentBytes, openReads: 0 });
    },
  );

  test('reads the snapshot from the Glance store only once if the tracker is unavailable', async () => {
    const { node, counts, download } = await startHost({ ...model, blockMs: 1000 });
    const fetch: typeof node.swarm.fetch = (wants, options) =>
      node.swarm.fetch(wants, { ...options, origin: undefined });
    await download({ ...node, swarm: { ...node.swarm, fetch } });
    expect(counts).toEqual({ requests: 1, sentBytes: snapshot.length });
  });

  test('reads the snapshot from the Glance store only once if the cache fills up', async () => {
    const { node, counts, download } = await startHost({ ...model, blockMs: 1000 });
    const writePiece: typeof node.cache.writePiece = async (piece) => {
      if (node.cache.usage().presentBytes > 2 * MIB) throw new CodedError('CACHE_DISK_FULL', 'the disk is full');
      await node.cache.writePiece(piece);
    };
    await download({ ...node, cache: { ...node.cache, writePiece } });
    expectSingleRead(counts);
  });

  test('fills successive ranges in a single scan of the origin, releasing the limiter slot between them', async () => {
    const { node, counts, run, openFile } = await startHost(model);
    await using file = openFile();
    for (const window of changes) {
      expect((await run(file.fill([window]))).bytesBySource).toEqual({ local: 0, peer: 0, seeder: 0, origin: MIB });
      await node.clock.advance(60_000);
      expect(node.reads.stats.openReads).toBe(0);
    }
    expectSingleRead(counts);
    expect(node.cache.usage().presentBytes).toBe(changes.length * MIB);
  });

  test('rereads from Glance no more than the data lost with a broken connection', async () => {
    const { counts, download } = await startHost({ ...model, breaksAt: [500_000] });
    await download();
    expect(counts.sentBytes).toBeLessThanOrEqual(snapshot.length + 500_000);
  });
});

test('reads only the changed blocks from a store with fast range requests if the host has the base image', async () => {
  const { node, counts, download } = await startHost(FILES);
  await using file = openImageFile({ ...node, swarm: connect(node, [seeder], [seeder]).swarm }, base);
  await file.fill();
  await download();
  expect(counts.sentBytes).toBe(changes.length * MIB);
});

test('gives up on a store without range support whose responses are always interrupted', async () => {
  const { counts, download } = await startHost({ ...RBD, breaksAt: Array.from({ length: 100 }, () => MIB) });
  await expect(download()).rejects.toMatchObject({ code: 'ORIGIN_RETRIES_EXHAUSTED' });
  expect(counts.requests).toBe(3);
});

test("fails a fill if the origin's data does not match the manifest", async () => {
  const { node, run } = await startHost(RBD);
  const reader = limitedOrigin(createModelStore(node.clock, baseImage, RBD).origin, node.reads);
  await using file = openImageFile(node, found, { origin: { reader, image: target } });
  await expect(run(file.fill(changes))).rejects.toMatchObject({ cause: { cause: { code: 'IMAGE_ORIGIN_MISMATCH' } } });
  expect(node.cache.usage().presentBytes).toBe(0);
});
