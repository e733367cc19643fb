import { domain, imageRef, signImageRecord } from '@quarry/content';
import type { ManifestId, Origin, PackStore } from '@quarry/content';
import { CodedError, errorCode } from '@quarry/runtime';
import fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import type { OpenImageOptions, OpenTarget } from './support/open-images.ts';
import { anyImage, diskImage } from '../../image/test/support/any-image.ts';
import { connect, createFetchNode, createKnowingPeer } from '../../image/test/support/fetch-node.ts';
import type { FetchNode } from '../../image/test/support/fetch-node.ts';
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
  stranger,
  targetOf,
  until,
} from './support/open-images.ts';
import { createBrokenOrigin } from './support/watched-origin.ts';
import type { WatchedOrigin } from './support/watched-origin.ts';
import { propertyRuns } from '../../../test/setup/property-runs.ts';

test('a record that this node signed for a peer does not count as checked', async () => {
  const node = createTestNode();
  const { manifest } = await ingestBytes(node, diskImage(100, 2)); // as long as `image`
  const { ref, imageBytes, hash, domain } = targetOf(image);
  const fields = { ref, imageBytes, hash, domain, manifest: manifest.id, publishedAtMs: node.clock.wallMs() + 1 };
  await node.catalog.putRecord(await signImageRecord(fields, node.signer));
  const stream = await opened(connect(node, [], []), targetOf(image));
  await expect(collect(stream.bytes)).rejects.toMatchObject({ code: 'IMAGE_HASH_MISMATCH' });
});

describe('an image that is all here', () => {
  test('comes as it is, in whole and in any part, and says that it was here', async () => {
    const seeder = await seederOf(image);
    const node = connect(seeder, [], []);
    const whole = await opened(node, targetOf(image));
    expect((await collect(whole.bytes)).equals(image)).toBe(true);
    expect(whole.bytesBySource()).toEqual({ local: image.length, peer: 0, seeder: 0, origin: 0 });
    expect(whole).toMatchObject({ isProvenLast: false, found: { record: { ref: anyRef } } });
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

  test('is not looked for among peers', async () => {
    const seeder = await seederOf(image);
    const node = {
      ...connect(seeder, [], []),
      swarm: { ...createFetchNode(seeder, []).swarm, findRecords: () => Promise.reject(new Error('asked')) },
    };
    expect((await collect((await opened(node, targetOf(image))).bytes)).equals(image)).toBe(true);
  });

  test.for([
    [0, image.length + 1],
    [-1, 2],
    [0.5, 1],
  ])('has no part from %d of %d bytes', async ([offset = 0, length = 0]) => {
    const node = connect(await seederOf(image), [], []);
    await expect(open(node, targetOf(image), { offset, length })).rejects.toMatchObject({ code: 'IMAGE_BAD_RANGE' });
  });
});

describe('what nobody can say', () => {
  test('is left to the caller: an image that nobody knows, or knows with another hash or size', async () => {
    const seeder = await seederOf(image);
    const node = createFetchNode(seeder, [seeder]);
    expect(await open(node, { ...targetOf(image), ref: imageRef('other') })).toBeUndefined();
    expect(await open(node, targetOf(diskImage(100, 2)))).toBeUndefined();
    expect(await open(node, targetOf(image.subarray(0, MIB)))).toBeUndefined();
  });

  test('so is one whose manifest was found to be wrong, and one that a peer shows to others than its owner', async () => {
    const seeder = await seederOf(image);
    const node = createFetchNode(seeder, [seeder]);
    const [record] = await seeder.catalog.findRecords(anyRef);
    const warned = { ...node, wrongManifests: new Set([record?.manifest as ManifestId]) };
    expect(await open(warned, targetOf(image))).toBeUndefined();
    expect(await open(node, { ...targetOf(image), domain: domain('project:a') })).toBeUndefined();
    expect(await node.catalog.findRecords(anyRef)).toEqual([]);
  });

  test('a part of an image that nobody has vouched for cannot be checked: it is left to the caller too', async () => {
    const node = createFetchNode(stranger, [await seederOf(image)]);
    expect(await open(node, targetOf(image), { offset: 0, length: MIB })).toBeUndefined();
  });
});

describe('an image that is being fetched', () => {
  test('is exactly the image, whatever is here at first and in whatever order the rest comes', async () => {
    await fc.assert(
      fc.asyncProperty(
        anyImage,
        fc.infiniteStream(fc.nat(1000)),
        fc.double({ min: 0, max: 1, noNaN: true }),
        fc.double({ min: 0, max: 1, noNaN: true }),
        async (bytes, chance, from, share) => {
          const seeder = await seederOf(bytes);
          const node = manualNode(seeder);
          const draw = (): number => chance.next().value as number;
          for await (const { manifest: id } of seeder.catalog.listRecords()) {
            for (const pack of (await seeder.catalog.findManifest(id))?.packs ?? []) {
              const descriptor = await seeder.store.findPack(pack);
              if (!descriptor) throw new Error('it is there');
              await node.store.addPack(descriptor);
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

  test('begins when its first bytes are here, and says where its bytes came from', async () => {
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
    const [record] = await node.catalog.findRecords(anyRef);
    expect(record).toEqual(stream.found?.record);
  });

  test('is fetched once for two readers', async () => {
    const seeder = await seederOf(image);
    const node = createFetchNode(seeder, [seeder]);
    const both = await Promise.all([1, 2].map(async () => collect((await opened(node, targetOf(image))).bytes)));
    expect(both.every((bytes) => bytes.equals(image))).toBe(true);
  });

  test('goes on from the origin when its peer goes in the middle', async () => {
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
    expect(node.store.usage().presentBytes).toBe(image.length);
  });

  test('and from nowhere when there is no origin: then it breaks off', async () => {
    const seeder = await seederOf(image);
    const node = manualNode(seeder);
    const { pack } = await deliverable(seeder);
    const opening = opened(node, targetOf(image));
    await until(() => node.swarm.wanted.length === 1);
    for (let piece = 0; piece < 10; piece += 1) await node.swarm.deliver(pack, piece);
    const stream = await opening;
    node.swarm.fail(new CodedError('SWARM_NO_SOURCE', 'nobody has it'));
    await expect(collect(stream.bytes)).rejects.toMatchObject({ code: 'IMAGE_CHUNKS_ABSENT' });
    await expectEnded(node);
  });
});

/** The one pack of the image. */
async function deliverable(seeder: TestNode): Promise<{ readonly pack: Parameters<PackStore['present']>[0] }> {
  const [entry] = [...seeder.store.inventory()];
  if (!entry) throw new Error('the image has a pack');
  return entry;
}

describe('bytes that do not come', () => {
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

  test('are read from the origin when they have stayed away too long, in one request', async () => {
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

  test('end the stream when there is no origin', async () => {
    const { node, reading, error, bytes } = await begun();
    await node.clock.advance(STALL_MS - 1);
    await settle();
    expect(error()).toBeUndefined();
    await node.clock.advance(1);
    await reading;
    expect(error()).toMatchObject({ code: 'IMAGE_STALLED', details: { offset: bytes().length } });
    await expectEnded(node);
  });

  test('end the stream when the origin fails, hangs or has other bytes', async () => {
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
    const lying: Origin = { ...other, open: (_, options) => other.open(otherImage, options) };
    for (const [origin, code] of [
      [createBrokenOrigin(), 'ORIGIN_UNAVAILABLE'],
      [lying, 'IMAGE_ORIGIN_DIFFERS'],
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

  test('are waited for while other hosts receive the image, but not for ever', async () => {
    const { node, error } = await begun();
    const begunMs = node.clock.now();
    while (error() === undefined) {
      node.swarm.spread();
      node.swarm.arrive(1); // single bytes are no progress
      await node.clock.advance(1000);
    }
    expect(error()).toMatchObject({ code: 'IMAGE_STALLED' });
    expect(Math.round((node.clock.now() - begunMs) / 10_000)).toBe(6);
    await expectEnded(node);
  });

  test('are waited for without an origin as long as other downloads of this host come first', async () => {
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

  test('are waited for before the first of them is here as long as others come', async () => {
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

  test('refuse the image where not even the first come, so that the caller can take it from elsewhere', async () => {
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

describe('a reader who leaves', () => {
  test.for(['by returning', 'by the signal', 'by the signal before the first bytes'])(
    '%s ends the fetch and lets go of the packs',
    async (how) => {
      const seeder = await seederOf(image);
      const node = manualNode(seeder);
      const { pack } = await deliverable(seeder);
      const controller = new AbortController();
      const opening = opened(node, targetOf(image), { signal: controller.signal });
      await until(() => node.swarm.wanted.length === 1);
      if (how === 'by the signal before the first bytes') {
        controller.abort(new Error('gone'));
        await expect(opening).rejects.toThrow('gone');
      } else {
        for (let piece = 0; piece < 10; piece += 1) await node.swarm.deliver(pack, piece);
        const stream = await opening;
        await stream.bytes.next();
        expect(await node.store.evict(0)).toMatchObject({ evictedPacks: 0 });
        if (how === 'by returning') await stream.bytes.return?.();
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

/** A node whose only peer describes another image under the name and hash of `image`. */
async function liedTo(): Promise<{
  readonly node: FetchNode & { readonly wrongManifests: Set<ManifestId> };
  readonly target: OpenTarget;
  readonly manifest: ManifestId;
}> {
  const seeder = await seederOf(diskImage(100, 2));
  const target = targetOf(image);
  const [honest] = await seeder.catalog.findRecords(anyRef);
  if (!honest) throw new Error('there is one');
  const manifest = await seeder.catalog.findManifest(honest.manifest);
  const { signature: _, publisher: __, ...fields } = honest;
  const lie = await signImageRecord({ ...fields, hash: target.hash }, createTestNode().signer);
  const catalog = {
    ...seeder.catalog,
    findRecords: async () => [lie],
    findManifest: async () => manifest && { ...manifest, hash: undefined },
  };
  const wrongManifests = new Set<ManifestId>();
  const node = { ...createFetchNode(stranger, [{ store: seeder.store, catalog }]), wrongManifests };
  return { node, target, manifest: honest.manifest };
}

describe('an image of a publisher who is not trusted', () => {
  test('is held against its hash on the way, and not again afterwards', async () => {
    const seeder = await seederOf(image);
    const node = createFetchNode(stranger, [seeder]);
    const first = await opened(node, targetOf(image));
    expect(first.isProvenLast).toBe(true);
    expect((await collect(first.bytes)).equals(image)).toBe(true);
    const second = await opened(node, targetOf(image), { offset: 5, length: 10 });
    expect(second.isProvenLast).toBe(false);
    expect((await collect(second.bytes)).equals(image.subarray(5, 15))).toBe(true);
  });

  test('does not come to its end if it has another hash, and is not used again', async () => {
    const { node, target, manifest } = await liedTo();
    const stream = await opened(node, target);
    const read: number[] = [];
    const reading = (async () => {
      for await (const bytes of stream.bytes) read.push(bytes.length);
    })();
    await expect(reading).rejects.toMatchObject({ code: 'IMAGE_HASH_MISMATCH', details: { manifest } });
    expect(read.reduce((sum, length) => sum + length, 0)).toBeLessThanOrEqual(image.length - 65_536);
    expect(await node.catalog.findRecords(anyRef)).toEqual([]);
    expect(await open(node, target)).toBeUndefined();
  });

  test('is hashed before its first byte comes out, if the caller wants that', async () => {
    const node = createFetchNode(stranger, [await seederOf(image)]);
    const whole = await opened(node, targetOf(image), { isHashedFirst: true });
    expect(whole.isProvenLast).toBe(false);
    expect((await collect(whole.bytes)).equals(image)).toBe(true);
    expect(whole.bytesBySource()).toMatchObject({ origin: 0, seeder: 0 });
    expect(whole.bytesBySource().peer).toBeGreaterThan(0);
  });

  test('gives the caller no byte if it has another hash, and the caller wants it hashed first', async () => {
    const { node, target } = await liedTo();
    await expect(open(node, target, { isHashedFirst: true })).rejects.toMatchObject({ code: 'IMAGE_HASH_MISMATCH' });
    expect(await open(node, target, { isHashedFirst: true })).toBeUndefined();
  });

  test('keeps even its only bytes to itself until the hash is right', async () => {
    const small = diskImage(2, 3);
    const node = createFetchNode(stranger, [await seederOf(small)]);
    expect((await collect((await opened(node, targetOf(small))).bytes)).equals(small)).toBe(true);
    const empty = Buffer.alloc(0);
    const other = createFetchNode(stranger, [await seederOf(empty)]);
    expect((await collect((await opened(other, targetOf(empty))).bytes)).length).toBe(0);
  });
});

test('a range that lies in a later pack comes from the origin if no peer has it', async () => {
  const seeder = createTestNode();
  const first = diskImage(16, 1);
  const whole = Buffer.concat([first, diskImage(16, 2)]);
  await ingestBytes(seeder, first, { ref: imageRef('first') });
  const { manifest } = await ingestBytes(seeder, whole, { hash: 'sha512' });
  expect(manifest.packs).toHaveLength(2);
  const node = createFetchNode(seeder, [await createKnowingPeer(seeder, manifest)]);
  const origin = originWith(whole);
  const offset = first.length + MIB / 2;
  const stream = await opened(node, targetOf(whole), { offset, origin });
  expect((await collect(stream.bytes)).equals(whole.subarray(offset))).toBe(true);
});
