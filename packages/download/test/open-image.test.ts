import { dedupScope, fullChunkSet, imageRef } from '@quarry/content';
import type { Origin, PackCache } from '@quarry/content';
import { removeImage } from '@quarry/image';
import { CodedError, errorCode } from '@quarry/runtime';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import type { OpenImageOptions } from './support/open-images.ts';
import { anyImage, diskImage } from '../../image/test/support/any-image.ts';
import { connect, createFetchNode, createMetadataOnlyPeer } from '../../image/test/support/fetch-node.ts';
import { collect } from '../../image/test/support/streams.ts';
import { anyRef, createTestNode, ingestBytes } from '../../image/test/support/test-node.ts';
import type { TestNode } from '../../image/test/support/test-node.ts';
import {
  MIB,
  STALL_MS,
  expectEnded,
  image,
  manualNode,
  open,
  opened,
  originWith,
  seederOf,
  settle,
  targetOf,
  until,
} from './support/open-images.ts';
import { createBrokenOrigin } from './support/watched-origin.ts';
import type { WatchedOrigin } from './support/watched-origin.ts';
import { propertyRuns } from '../../../test/setup/property-runs.ts';

describe('fully cached image', () => {
  test('returns a cached image, or any range of it, and reports the data as local', async () => {
    const seeder = await seederOf(image);
    const node = connect(seeder, [seeder], []);
    const whole = await opened(node, targetOf(image));
    expect((await collect(whole.bytes)).equals(image)).toBe(true);
    expect(whole.bytesBySource()).toEqual({ local: image.length, peer: 0, seeder: 0, origin: 0 });
    expect(whole.isSigned).toBe(true);
    for (const [offset, length] of [
      [0, 1],
      [65_535, 2],
      [3 * MIB + 7, 2 * MIB],
      [image.length - 1, 1],
      [5, 0],
    ] as const) {
      const part = await opened(node, targetOf(image), { offset, length });
      expect((await collect(part.bytes)).equals(image.subarray(offset, offset + length))).toBe(true);
    }
  });

  test('does not query peers for a fully cached image', async () => {
    const seeder = await seederOf(image);
    const node = {
      ...connect(seeder, [seeder], []),
      swarm: { ...createFetchNode(seeder, []).swarm, findRecords: () => Promise.reject(new Error('asked')) },
    };
    expect((await collect((await opened(node, targetOf(image))).bytes)).equals(image)).toBe(true);
  });

  test.for([
    [0, image.length + 1],
    [-1, 2],
    [0.5, 1],
  ])('rejects an invalid range with offset %d and length %d', async ([offset = 0, length = 0]) => {
    const seeder = await seederOf(image);
    const node = connect(seeder, [seeder], []);
    await expect(open(node, targetOf(image), { offset, length })).rejects.toMatchObject({ code: 'IMAGE_BAD_RANGE' });
  });
});

describe('image unknown to the cluster', () => {
  test('returns undefined for an image that no host knows, or knows only with a different hash or size', async () => {
    const seeder = await seederOf(image);
    const node = createFetchNode(seeder, [seeder]);
    expect(await open(node, { ...targetOf(image), ref: imageRef('other') })).toBeUndefined();
    expect(await open(node, targetOf(diskImage(100, 2)))).toBeUndefined();
    expect(await open(node, targetOf(image.subarray(0, MIB)))).toBeUndefined();
  });

  test('returns undefined for an image that a peer publishes in a different dedup scope', async () => {
    const seeder = await seederOf(image);
    const node = createFetchNode(seeder, [seeder]);
    expect(await open(node, { ...targetOf(image), dedupScope: dedupScope('project:a') })).toBeUndefined();
    expect(await node.catalog.findRecords(anyRef)).toEqual([]);
  });
});

describe('image being fetched', () => {
  test('returns the exact image regardless of which pieces are cached and the order in which the rest arrive', async () => {
    await fc.assert(
      fc.property(
        anyImage,
        fc.iterator(fc.nat(1000), { minLength: Infinity }),
        fc.double({ min: 0, max: 1, noNaN: true }),
        fc.double({ min: 0, max: 1, noNaN: true }),
        async (bytes, chance, from, share) => {
          const seeder = await seederOf(bytes);
          const node = manualNode(seeder);
          const draw = (): number => chance.next().value as number;
          for await (const { manifest: id } of seeder.catalog.listRecords()) {
            for (const pack of (await seeder.catalog.findManifest(id))?.packs ?? []) {
              const descriptor = await seeder.cache.findPack(pack);
              if (!descriptor) throw new Error('the seeder is missing a pack descriptor');
              await node.cache.addPack(descriptor);
              for (let piece = 0; piece < descriptor.pieceCount; piece += 1)
                if (draw() < 400) await node.swarm.deliver(pack, piece);
            }
          }
          const offset = Math.floor(from * bytes.length);
          const whole = draw() < 500;
          const range = whole ? {} : { offset, length: Math.floor(share * (bytes.length - offset)) };
          const reading = opened(node, targetOf(bytes), range).then((stream) => collect(stream.bytes));
          let read: Buffer | undefined;
          reading.then(
            (all) => (read = all),
            () => (read = Buffer.alloc(0)),
          );
          while (!read) {
            await settle();
            const missing = node.swarm.missing();
            const next = missing[draw() % Math.max(1, missing.length)];
            if (next) await node.swarm.deliver(next.pack, next.piece);
          }
          const expected = whole ? bytes : bytes.subarray(range.offset ?? 0, (range.offset ?? 0) + (range.length ?? 0));
          expect((await reading).equals(expected)).toBe(true);
        },
      ),
      { numRuns: propertyRuns(25) },
    );
  });

  test('opens the download once the first bytes have arrived, and reports the bytes per source', async () => {
    const seeder = await seederOf(image);
    const node = manualNode(seeder);
    const { pack } = await deliverable(seeder);
    const opening = opened(node, targetOf(image));
    await until(() => node.swarm.wanted.length === 1);
    for (let piece = 24; piece >= 1; piece -= 1) await node.swarm.deliver(pack, piece);
    await settle();
    let isOpen = false;
    void opening.then(() => (isOpen = true));
    await settle();
    expect(isOpen).toBe(false);
    await node.swarm.deliver(pack, 0);
    const stream = await opening;
    expect((await collect(stream.bytes)).equals(image)).toBe(true);
    expect(stream.bytesBySource()).toEqual({ local: 0, peer: image.length, seeder: 0, origin: 0 });
    expect(await node.catalog.findRecords(anyRef)).toEqual(await seeder.catalog.findRecords(anyRef));
  });

  test('completes the download even if the cache drops chunks that were already read', async () => {
    const seeder = await seederOf(image);
    const node = manualNode(seeder);
    const { pack } = await deliverable(seeder);
    const opening = opened(node, targetOf(image));
    await until(() => node.swarm.wanted.length === 1);
    await node.swarm.deliver(pack, 0);
    const stream = await opening;
    const first = node.cache.present(pack) ?? fullChunkSet(1);
    for (let piece = 1; piece < 25; piece += 1) await node.swarm.deliver(pack, piece);
    await node.cache.dropChunks(pack, first);
    await until(() => node.swarm.wanted.length === 1);
    expect((await collect(stream.bytes)).equals(image)).toBe(true);
  });

  test('completes the download of an image that is deleted after its last chunk arrived, and then removes the image', async () => {
    const seeder = await seederOf(image);
    const node = createFetchNode(seeder, [seeder]);
    await collect((await opened(node, targetOf(image))).bytes);
    const stream = await opened(node, targetOf(image));
    await removeImage(node, anyRef);
    await settle();
    expect((await collect(stream.bytes)).equals(image)).toBe(true);
    await settle();
    expect([await node.catalog.findRecords(anyRef), [...node.cache.inventory()]]).toEqual([[], []]);
  });

  test('serves an image to two concurrent readers', async () => {
    const seeder = await seederOf(image);
    const node = createFetchNode(seeder, [seeder]);
    const both = await Promise.all([1, 2].map(async () => collect((await opened(node, targetOf(image))).bytes)));
    expect(both.every((bytes) => bytes.equals(image))).toBe(true);
  });

  test('resumes from the origin when the peer disconnects mid-download', async () => {
    const seeder = await seederOf(image);
    const node = manualNode(seeder);
    const { pack } = await deliverable(seeder);
    const origin = originWith(image);
    const opening = opened(node, targetOf(image), { origin });
    await until(() => node.swarm.wanted.length === 1);
    for (let piece = 0; piece < 10; piece += 1) await node.swarm.deliver(pack, piece);
    const stream = await opening;
    node.swarm.fail(new CodedError('SWARM_CLOSED', 'the peer is gone'));
    expect((await collect(stream.bytes)).equals(image)).toBe(true);
    const { peer, origin: fromOrigin } = stream.bytesBySource();
    expect(peer).toBe(10 * 4 * 65_536);
    expect(peer + fromOrigin).toBeGreaterThanOrEqual(image.length);
    expect(fromOrigin).toBeLessThan(image.length - peer + MIB);
    expect(node.cache.usage().presentBytes).toBe(image.length);
  });

  test('fails when the peer disconnects mid-download and there is no origin', async () => {
    const seeder = await seederOf(image);
    const node = manualNode(seeder);
    const { pack } = await deliverable(seeder);
    const opening = opened(node, targetOf(image));
    await until(() => node.swarm.wanted.length === 1);
    for (let piece = 0; piece < 10; piece += 1) await node.swarm.deliver(pack, piece);
    const stream = await opening;
    node.swarm.fail(new CodedError('SWARM_NO_SOURCE', 'no host has the chunks'));
    await expect(collect(stream.bytes)).rejects.toMatchObject({ code: 'IMAGE_CHUNKS_ABSENT' });
    await expectEnded(node);
  });
});

/** Returns the test image's only pack. */
async function deliverable(seeder: TestNode): Promise<{ readonly pack: Parameters<PackCache['present']>[0] }> {
  const [entry] = [...seeder.cache.inventory()];
  if (!entry) throw new Error('the image has no pack');
  return entry;
}

describe('stalled download', () => {
  async function begun(options: OpenImageOptions = {}) {
    const seeder = await seederOf(image);
    const node = manualNode(seeder);
    const { pack } = await deliverable(seeder);
    const opening = opened(node, targetOf(image), options);
    await until(() => node.swarm.wanted.length === 1);
    for (let piece = 0; piece < 10; piece += 1) await node.swarm.deliver(pack, piece);
    const stream = await opening;
    const read: Buffer[] = [];
    let error: unknown;
    const reading = (async () => {
      for await (const bytes of stream.bytes) read.push(Buffer.from(bytes));
    })().catch((reason: unknown) => (error = reason));
    await settle();
    return { node, pack, stream, reading, bytes: () => Buffer.concat(read), error: () => error };
  }

  test('reads the rest from the origin in a single request after the stall timeout', async () => {
    const origin = originWith(image);
    const { node, reading, bytes } = await begun({ origin });
    const before = bytes().length;
    expect(origin.sentBytes).toBe(0);
    await node.clock.advance(STALL_MS - 1);
    await settle();
    expect(bytes().length).toBe(before);
    await node.clock.advance(1);
    await reading;
    expect(origin.reads).toEqual([{ offset: before, length: image.length - before }]);
    expect(bytes().equals(image)).toBe(true);
  });

  test('fails a stalled download if there is no origin', async () => {
    const { node, reading, error, bytes } = await begun();
    await node.clock.advance(STALL_MS - 1);
    await settle();
    expect(error()).toBeUndefined();
    await node.clock.advance(1);
    await reading;
    expect(error()).toMatchObject({ code: 'IMAGE_STALLED', details: { offset: bytes().length } });
    await expectEnded(node);
  });

  test('fails a stalled download if the origin fails, hangs or returns different data', async () => {
    const other = originWith(diskImage(100, 2));
    const hanging: WatchedOrigin = {
      ...originWith(image),
      open: (_, { signal } = {}) => ({
        [Symbol.asyncIterator]: () => ({
          next: () =>
            new Promise((_, reject) => {
              signal?.addEventListener('abort', () => reject(signal.reason as Error));
            }),
        }),
      }),
    };
    const otherImage = await other.describe(anyRef);
    const mismatching: Origin = { ...other, open: (_, options) => other.open(otherImage, options) };
    for (const [origin, code] of [
      [createBrokenOrigin(), 'ORIGIN_UNAVAILABLE'],
      [mismatching, 'IMAGE_ORIGIN_MISMATCH'],
      [hanging, undefined],
    ] as const) {
      const { node, reading, error } = await begun({ origin });
      await node.clock.advance(STALL_MS);
      await settle();
      while (error() === undefined) await node.clock.advance(STALL_MS).then(settle);
      await reading;
      expect(error()).toMatchObject({ code: 'IMAGE_STALLED' });
      expect(errorCode((error() as Error).cause)).toBe(code);
      await expectEnded(node);
    }
  });

  test('waits longer, but not indefinitely, while other hosts are receiving the image', async () => {
    const { node, error } = await begun();
    const begunMs = node.clock.now();
    while (error() === undefined) {
      node.swarm.spread();
      node.swarm.arrive(1); // single bytes do not count as progress
      await node.clock.advance(1000);
    }
    expect(error()).toMatchObject({ code: 'IMAGE_STALLED' });
    expect(Math.round((node.clock.now() - begunMs) / 10_000)).toBe(6);
    await expectEnded(node);
  });

  test('keeps waiting without an origin while the download is queued behind other downloads on this host', async () => {
    const { node, reading, error } = await begun();
    for (let seconds = 0; seconds < 120; seconds += 1) {
      node.swarm.queue();
      await node.clock.advance(1000);
    }
    expect(error()).toBeUndefined();
    await node.clock.advance(2 * STALL_MS);
    await reading;
    expect(error()).toMatchObject({ code: 'IMAGE_STALLED' });
    await expectEnded(node);
  });

  test('keeps waiting for the first bytes as long as later pieces are arriving', async () => {
    const seeder = await seederOf(image);
    const node = manualNode(seeder);
    const { pack } = await deliverable(seeder);
    const opening = opened(node, targetOf(image));
    await until(() => node.swarm.wanted.length === 1);
    for (let piece = 24; piece >= 0; piece -= 1) {
      await settle();
      await node.clock.advance(STALL_MS / 2);
      await node.swarm.deliver(pack, piece);
    }
    expect((await collect((await opening).bytes)).equals(image)).toBe(true);
  });

  test('rejects the open call if no data arrives at all, so that the caller can use another source', async () => {
    const node = manualNode(await seederOf(image));
    const opening = open(node, targetOf(image));
    const refused = expect(opening).rejects.toMatchObject({ code: 'IMAGE_STALLED', details: { offset: 0 } });
    await until(() => node.swarm.wanted.length === 1);
    await settle();
    await node.clock.advance(STALL_MS);
    await refused;
    await expectEnded(node);
  });
});

describe('canceled reader', () => {
  test.for(['ending the iteration', 'aborting the signal', 'aborting the signal before the first bytes'])(
    '%s stops the fetch and releases the packs',
    async (how) => {
      const seeder = await seederOf(image);
      const node = manualNode(seeder);
      const { pack } = await deliverable(seeder);
      const controller = new AbortController();
      const opening = opened(node, targetOf(image), { signal: controller.signal });
      await until(() => node.swarm.wanted.length === 1);
      if (how === 'aborting the signal before the first bytes') {
        controller.abort(new Error('gone'));
        await expect(opening).rejects.toThrow('gone');
      } else {
        for (let piece = 0; piece < 10; piece += 1) await node.swarm.deliver(pack, piece);
        const stream = await opening;
        await stream.bytes.next();
        expect(await node.cache.evict(0)).toMatchObject({ evictedPacks: 0 });
        if (how === 'ending the iteration') await stream.bytes.return?.();
        else {
          const rest = collect(stream.bytes);
          await settle();
          controller.abort(new Error('gone'));
          await expect(rest).rejects.toThrow('gone');
        }
      }
      await expectEnded(node);
    },
  );
});

test.for([diskImage(2, 3), Buffer.alloc(0)])('downloads a small image of $length bytes in full', async (small) => {
  const seeder = await seederOf(small);
  const stream = await opened(createFetchNode(seeder, [seeder]), targetOf(small));
  expect((await collect(stream.bytes)).equals(small)).toBe(true);
});

test('reads a range in a later pack from the origin if no peer has it', async () => {
  const seeder = createTestNode();
  const first = diskImage(16, 1);
  const whole = Buffer.concat([first, diskImage(16, 2)]);
  await ingestBytes(seeder, first, { ref: imageRef('first') });
  const { manifest } = await ingestBytes(seeder, whole, { hash: 'sha512' });
  expect(manifest.packs).toHaveLength(2);
  const node = createFetchNode(seeder, [await createMetadataOnlyPeer(seeder, manifest)]);
  const origin = originWith(whole);
  const offset = first.length + MIB / 2;
  const stream = await opened(node, targetOf(whole), { offset, origin });
  expect((await collect(stream.bytes)).equals(whole.subarray(offset))).toBe(true);
});
