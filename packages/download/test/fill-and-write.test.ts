// End-to-end tests: one node ingests an image. A second node that already has some of its chunks fetches the rest from
// peers, some of which send corrupt data, and must write an identical file.
import { mkdtemp, readdir, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { addChunk, createChunkSet, hasChunk, imageRef } from '@quarry/content';
import type { Manifest } from '@quarry/content';
import { createSeededRandom } from '@quarry/runtime';
import * as fc from 'fast-check';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { writeCachedImage } from '@quarry/image';
import { fillImage } from './support/fill-image.ts';
import { anyImage, diskImage, noise } from '../../image/test/support/any-image.ts';
import { createFetchNode } from '../../image/test/support/fetch-node.ts';
import type { FetchNode } from '../../image/test/support/fetch-node.ts';
import { interruptible } from '../../image/test/support/interruptible.ts';
import { plantCorruptPack } from '../../image/test/support/corrupt-pack.ts';
import { createCacheBackedSwarm } from '../../image/test/support/cache-backed-swarm.ts';
import { anyRef, createTestNode, ingestBytes } from '../../image/test/support/test-node.ts';
import type { TestNode } from '../../image/test/support/test-node.ts';
import { propertyRuns } from '../../../test/setup/property-runs.ts';

let directory = '';
beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), 'quarry-image-'));
});
afterAll(() => rm(directory, { recursive: true }));

/**
 * Copies a random subset of the image's chunks, chosen by `seed`, into a node's cache. Returns the number of bytes
 * copied.
 */
async function keepSome(
  from: TestNode,
  manifest: Manifest,
  node: TestNode,
  share: number,
  seed: number,
): Promise<number> {
  const random = createSeededRandom(seed);
  const swarm = createCacheBackedSwarm(node.cache, [from]);
  let keptBytes = 0;
  for (const pack of manifest.packs) {
    const descriptor = await from.cache.findPack(pack);
    if (!descriptor) throw new Error('the seeder is missing one of its own packs');
    await node.cache.addPack(descriptor);
    const some = createChunkSet(descriptor.chunkCount);
    for (let chunk = 0; chunk < descriptor.chunkCount; chunk += 1) if (random.next() < share) addChunk(some, chunk);
    keptBytes += (await swarm.fetch([{ pack, chunks: some }])).fetchedBytes;
  }
  return keptBytes;
}

describe('filling and writing an image', () => {
  test('reproduces the image regardless of which chunks are cached and which peers send corrupt data', async () => {
    const destination = join(directory, 'any');
    const share = fc.constantFrom(0, 0.3, 0.9, 1);
    await fc.assert(
      fc.property(anyImage, share, share, fc.nat(1000), async (image, localShare, corruptPeerShare, seed) => {
        const seeder = createTestNode();
        const { manifest, report: ingested } = await ingestBytes(seeder, image);
        const corruptPeer = { ...createTestNode(), isMalicious: true };
        await keepSome(seeder, manifest, corruptPeer, corruptPeerShare, seed + 1);
        const node = createFetchNode(seeder, [corruptPeer, seeder]);
        const presentBytes = await keepSome(seeder, manifest, node, localShare, seed);
        const fetched = await fillImage(node, anyRef);
        expect(fetched).toMatchObject({ manifest });
        expect(fetched.report).toMatchObject({ wantedBytes: ingested.newBytes, presentBytes });
        expect(fetched.report.bytesBySource.peer).toBe(ingested.newBytes - presentBytes);
        await rm(destination, { force: true });
        await writeCachedImage(node, fetched.manifest, destination);
        expect((await readFile(destination)).equals(image)).toBe(true);
      }),
      { numRuns: propertyRuns(30) },
    );
  });

  test('copies chunks from other local packs instead of fetching them', async () => {
    const seeder = createTestNode();
    const [common, own] = [diskImage(24, 1), noise(4 * 65536, 2)];
    const node = createFetchNode(seeder, [seeder]);
    // Store the same chunks in a pack that this host created itself.
    await ingestBytes(node, Buffer.concat([common, noise(65536, 7)]), { ref: imageRef('mine') });
    const image = Buffer.concat([common, own]);
    await ingestBytes(seeder, image);
    const { manifest, report } = await fillImage(node, anyRef);
    expect(report.presentBytes).toBe(0);
    expect(report.bytesBySource).toEqual({ local: common.length, peer: own.length, seeder: 0, origin: 0 });
    const destination = join(directory, 'copied');
    await writeCachedImage(node, manifest, destination);
    expect((await readFile(destination)).equals(image)).toBe(true);
  });

  test('does not propagate corrupt chunks from the local packs that it copies from', async () => {
    const seeder = createTestNode();
    const image = diskImage(24, 1);
    const { manifest } = await ingestBytes(seeder, image);
    const node = createFetchNode(seeder, [seeder]);
    const rotten = await plantCorruptPack(seeder, manifest, node.cache, { corruptChunk: 5, asOther: true });
    const { report } = await fillImage(node, anyRef);
    expect(report.bytesBySource).toMatchObject({ local: image.length - rotten.bytes, peer: rotten.bytes });
    const present = node.cache.present(rotten.pack);
    expect(present && hasChunk(present, rotten.chunk)).toBe(false);
    const destination = join(directory, 'not-spread');
    await writeCachedImage(node, manifest, destination);
    expect((await readFile(destination)).equals(image)).toBe(true);
  });
});

describe('interrupting a node at any point', () => {
  const image = Buffer.concat([diskImage(9, 1), Buffer.alloc(4 * 65536), noise(2 * 65536, 2), Buffer.alloc(512)]);

  /** Fetches the image and writes it to `destination`, calling `onPoint` at every interruption point. */
  async function run(
    node: FetchNode,
    destination: string,
    onPoint: () => Promise<void>,
    signal?: AbortSignal,
  ): Promise<void> {
    const watched = {
      ...node,
      cache: interruptible(node.cache, onPoint),
      catalog: interruptible(node.catalog, onPoint),
      swarm: interruptible(createCacheBackedSwarm(interruptible(node.cache, onPoint), node.peers), onPoint),
    };
    const { manifest } = await fillImage(watched, anyRef, { signal });
    await writeCachedImage(watched, manifest, destination, { signal });
  }

  async function expectResumable(node: FetchNode, destination: string): Promise<void> {
    const presentBefore = node.cache.usage().presentBytes;
    const { manifest, report } = await fillImage(node, anyRef);
    expect(report.presentBytes).toBe(presentBefore);
    expect(report.presentBytes + report.bytesBySource.peer).toBe(report.wantedBytes);
    await writeCachedImage(node, manifest, destination);
    expect((await readFile(destination)).equals(image)).toBe(true);
  }

  test.for(['aborted', 'killed'] as const)(
    'leaves no partial image at the destination when %s, and resumes from the cached chunks',
    async (how) => {
      const seeder = createTestNode();
      await ingestBytes(seeder, image);
      let stops = 0;
      for (let outcome = 'stopped'; outcome === 'stopped'; stops += 1) {
        const here = await mkdtemp(join(directory, 'stop-'));
        const destination = join(here, 'image');
        const node = createFetchNode(seeder, [seeder]);
        const controller = new AbortController();
        let pointsLeft = stops;
        const isStopped = Promise.withResolvers<string>();
        const isOver = Promise.withResolvers<never>();
        isOver.promise.catch(() => {});
        const onPoint = async (): Promise<void> => {
          if (pointsLeft-- > 0) return;
          controller.abort('enough');
          if (how === 'killed') {
            isStopped.resolve('stopped');
            await isOver.promise; // simulate a kill by blocking
          }
        };
        const cleanup = new AbortController();
        const { signal } = how === 'aborted' ? controller : cleanup;
        const running = run(node, destination, onPoint, signal).then(
          () => 'through',
          (error: unknown) => (error === 'enough' || cleanup.signal.aborted ? 'stopped' : Promise.reject(error)),
        );
        outcome = await Promise.race([running, isStopped.promise]);
        if (outcome === 'through') break;
        const left = await readdir(here);
        expect(left.filter((name) => how === 'aborted' || !/^\.image\.quarry-\d+-[0-9a-f]+\.part$/.test(name))).toEqual(
          [],
        );
        await expectResumable(node, destination);
        cleanup.abort('enough');
        isOver.reject('enough');
        await running;
        await rm(here, { recursive: true });
      }
      expect(stops).toBeGreaterThan(30);
    },
  );
});
