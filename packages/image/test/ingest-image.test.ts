import { createHash } from 'node:crypto';
import { dedupScope, imageRef, limits, publicScope, verifyImageRecord } from '@quarry/content';
import type { PackStage, PackCache } from '@quarry/content';
import { extentsOf } from '@quarry/content/conformance';
import { createMemoryPackCache } from '@quarry/content/memory';
import { CodedError, createBufferAllocator } from '@quarry/runtime';
import * as fc from 'fast-check';
import { describe, expect, onTestFinished, test } from 'vitest';
import { ingestImage } from '../src/index.ts';
import { readImage } from './support/read-image.ts';
import { createCompute, type Compute } from '../src/threads/compute.ts';
import { anyImage, diskImage, noise } from './support/any-image.ts';
import { streamOf } from './support/streams.ts';
import { anyRef, createTestNode, ingestBytes } from './support/test-node.ts';
import type { TestNode } from './support/test-node.ts';
import { propertyRuns } from '../../../test/setup/property-runs.ts';

const CHUNK = 65536;

/** Alternates small and large buffers, because using only small ones would make the test slow. */
const anySplit = fc.tuple(
  fc.integer({ min: 1, max: 2000 }),
  fc.integer({ min: 20_000, max: 3 << 20 }),
  fc.nat(200_000),
);

describe('ingestImage', () => {
  test('round-trips any image, regardless of how its stream is split into buffers', async () => {
    await fc.assert(
      fc.property(anyImage, anySplit, async (image, lengths) => {
        const node = createTestNode();
        const { manifest, report } = await ingestBytes(node, image, { lengths });
        expect((await readImage(node, manifest)).equals(image)).toBe(true);
        expect(report.zeroBytes + report.knownBytes + report.repeatedBytes + report.newBytes).toBe(image.length);
        expect(report.newBytes).toBe(node.cache.usage().presentBytes);
      }),
      { numRuns: propertyRuns(40) },
    );
  });

  test('produces the same manifest however the stream is split, even if existing packs share its chunks', async () => {
    await fc.assert(
      fc.property(
        fc.array(anyImage, { minLength: 1, maxLength: 3 }),
        anyImage,
        anySplit,
        async (before, image, lengths) => {
          const manifests = [];
          for (const split of [[image.length], lengths]) {
            const node = createTestNode();
            for (const [i, other] of before.entries()) await ingestBytes(node, other, { ref: imageRef(`before ${i}`) });
            manifests.push((await ingestBytes(node, image, { lengths: split })).manifest);
          }
          expect(manifests[1]).toEqual(manifests[0]);
        },
      ),
      { numRuns: propertyRuns(25) },
    );
  });

  test("supersedes the previous version even if its publisher's clock ran ahead", async () => {
    const node = createTestNode();
    const ahead = createTestNode();
    await ahead.clock.advance(2 * 86_400_000);
    await ingestBytes({ ...node, clock: ahead.clock }, noise(CHUNK, 1));
    const { record } = await ingestBytes(node, noise(CHUNK, 2));
    expect(await node.catalog.findRecords(anyRef)).toEqual([record]);
  });

  test('does not use buffers after returning them to the pool', async () => {
    await fc.assert(
      fc.property(anyImage, fc.constantFrom(100_000, 600_000, 1 << 20), async (image, bufferBytes) => {
        const node = createTestNode();
        const pool = createBufferAllocator({ bufferBytes }).openPool();
        const overwritingPool = { ...pool, give: (buffer: Uint8Array): void => pool.give(overwritten(buffer)) };
        async function* source(): AsyncGenerator<Uint8Array> {
          for (let at = 0; at < image.length; at += bufferBytes) {
            const part = image.subarray(at, at + bufferBytes);
            const buffer = pool.take();
            buffer.set(part);
            yield buffer.subarray(0, part.length);
          }
        }
        const given = { ref: anyRef, dedupScope: publicScope, imageBytes: image.length };
        const { manifest } = await ingestImage(node, { ...given, bytes: source(), pool: overwritingPool });
        expect((await readImage(node, manifest)).equals(image)).toBe(true);
      }),
      { numRuns: propertyRuns(25) },
    );
  });

  test('creates no new packs and the same manifest when an image is ingested again', async () => {
    await fc.assert(
      fc.property(anyImage, async (image) => {
        const node = createTestNode();
        const first = await ingestBytes(node, image);
        const second = await ingestBytes(node, image);
        expect(second.manifest).toEqual(first.manifest);
        expect(second.report).toMatchObject({ newPacks: 0, newBytes: 0 });
      }),
      { numRuns: propertyRuns(25) },
    );
  });

  test.for([
    ['empty', Buffer.alloc(0), 0],
    ['a single byte', Buffer.from([7]), 1],
    ['a single zero byte', Buffer.alloc(1), 0],
    ['all zeros', Buffer.alloc(20 * CHUNK + 5), 0],
    ['exactly one chunk', diskImage(1, 1), 1],
    ['several full chunks and a short one', Buffer.concat([diskImage(3, 1), noise(512, 5)]), 4],
  ] as const)('ingests an image that is %s', async ([, image, chunks]) => {
    const node = createTestNode();
    const { manifest, report } = await ingestBytes(node, image);
    expect(report.chunks).toBe(chunks);
    expect(manifest.imageBytes).toBe(image.length);
    expect((await readImage(node, manifest)).equals(image)).toBe(true);
  });

  test('deduplicates against an earlier image, using long extents', async () => {
    const node = createTestNode();
    const base = diskImage(40, 1);
    await ingestBytes(node, base, { ref: imageRef('base') });
    const snapshot = Buffer.concat([base.subarray(0, 20 * CHUNK), noise(2 * CHUNK, 3), base.subarray(20 * CHUNK)]);
    const { manifest, report } = await ingestBytes(node, snapshot);
    expect(report).toMatchObject({ knownBytes: 40 * CHUNK, newBytes: 2 * CHUNK, newPacks: 1 });
    expect([...extentsOf(manifest)].map(({ length }) => length / CHUNK)).toEqual([20, 2, 20]);
  });

  test('prefers consecutive chunks from one pack when a chunk exists in several packs', async () => {
    const node = createTestNode();
    const [head, a, b, c] = [diskImage(1, 1), noise(CHUNK, 2), noise(CHUNK, 3), noise(CHUNK, 4)] as const;
    // `b` is cached on its own first. A pack that contains a, b and c in sequence must still yield a single extent.
    await ingestBytes(node, Buffer.concat([head, b]), { ref: imageRef('b') });
    const other = createTestNode();
    const whole = await ingestBytes(other, Buffer.concat([head, a, b, c]), { ref: imageRef('abc') });
    const [pack] = whole.manifest.packs;
    const descriptor = pack && (await other.cache.findPack(pack));
    if (!descriptor) throw new Error('expected the pack to be cached');
    const stage = await node.cache.stagePack();
    await stage.append([await other.cache.readChunks(descriptor.id, 0, 4)]);
    await stage.finish(descriptor);
    const { manifest } = await ingestBytes(node, Buffer.concat([diskImage(1, 9), a, b, c]));
    expect([...extentsOf(manifest)].map(({ length }) => length / CHUNK)).toEqual([1, 3]);
  });

  test("deduplicates a private image against public chunks, but never against another project's", async () => {
    const node = createTestNode();
    const [shared, secret] = [diskImage(4, 1), noise(4 * CHUNK, 2)];
    const source = { imageBytes: undefined, bytes: streamOf(Buffer.concat([shared])) };
    await ingestImage(node, { ...source, ref: imageRef('base'), dedupScope: publicScope });
    const image = Buffer.concat([shared, secret]);
    const ingestFor = (project: string): ReturnType<typeof ingestImage> =>
      ingestImage(node, {
        ref: imageRef(project),
        dedupScope: dedupScope(`project:${project}`),
        bytes: streamOf(image),
      });
    expect((await ingestFor('a')).report).toMatchObject({ knownBytes: 4 * CHUNK, newBytes: 4 * CHUNK });
    expect((await ingestFor('b')).report).toMatchObject({ knownBytes: 4 * CHUNK, newBytes: 4 * CHUNK });
  });

  test('creates the same private packs each time on one node, and different packs on another node', async () => {
    const [node, other] = [createTestNode(), createTestNode()];
    const image = diskImage(6, 1);
    const ingestOn = (on: TestNode): ReturnType<typeof ingestImage> =>
      ingestImage(on, { ref: anyRef, dedupScope: dedupScope('project:a'), bytes: streamOf(image) });
    const { manifest } = await ingestOn(node);
    const [pack] = manifest.packs;
    const descriptor = pack && (await node.cache.findPack(pack));
    expect(manifest.packs).toHaveLength(1);
    expect(manifest.secrets).toEqual(new Map([[pack, descriptor?.secret]]));
    expect((await ingestOn(node)).manifest).toEqual(manifest);
    const again = await ingestOn({ ...node, cache: createMemoryPackCache() });
    expect(again.manifest).toEqual(manifest);
    expect((await ingestOn(other)).manifest.packs).not.toEqual(manifest.packs);
  });

  test('does not deduplicate against chunks whose descriptor is cached but whose data is missing', async () => {
    const node = createTestNode();
    const image = diskImage(8, 1);
    const other = createTestNode();
    const { manifest } = await ingestBytes(other, image);
    for (const pack of manifest.packs) {
      const descriptor = await other.cache.findPack(pack);
      if (descriptor) await node.cache.addPack(descriptor);
    }
    const again = await ingestBytes(node, image);
    expect(again.report).toMatchObject({ knownBytes: 0, newBytes: image.length });
    expect(again.manifest.id).toBe(manifest.id);
    expect((await readImage(node, again.manifest)).equals(image)).toBe(true);
  });

  test('publishes the image with a record signed by its publisher', async () => {
    const node = createTestNode();
    const image = diskImage(4, 1);
    const { record, manifest } = await ingestBytes(node, image, { hash: 'sha512' });
    verifyImageRecord(record);
    const hash = { algorithm: 'sha512', value: createHash('sha512').update(image).digest('hex') };
    expect(record).toMatchObject({ ref: anyRef, imageBytes: image.length, hash, manifest: manifest.id });
    expect(manifest.hash).toEqual(hash);
    expect(await node.catalog.findRecords(anyRef)).toEqual([record]);
    expect(await node.catalog.findManifest(manifest.id)).toEqual(manifest);
  });

  test('reports progress after each batch', async () => {
    const node = createTestNode();
    const image = diskImage(160, 1);
    const seen: number[] = [];
    await ingestImage(
      node,
      { ref: anyRef, dedupScope: publicScope, bytes: streamOf(image, [1 << 20]), imageBytes: image.length },
      { onProgress: ({ readBytes }) => seen.push(readBytes) },
    );
    expect(seen).toEqual([4, 8, 10].map((blocks) => blocks << 20));
  });
});

describe('ingestImage with worker threads', () => {
  /** Several batches' worth of unique data, zeros and repeated data. */
  const image = Buffer.concat([
    diskImage(100, 1),
    Buffer.alloc(40 * CHUNK),
    diskImage(50, 1),
    noise(60 * CHUNK + 5, 2),
  ]);
  const bytes = Buffer.concat([Buffer.of(1), image]); // not a disk, so uses content-defined chunking

  async function ingestWith(compute: Compute, bytes: Buffer): ReturnType<typeof ingestImage> {
    const source = {
      ref: anyRef,
      dedupScope: publicScope,
      bytes: streamOf(bytes, [100_000]),
      imageBytes: bytes.length,
    };
    const node = createTestNode();
    const result = await ingestImage({ ...node, compute }, source);
    expect((await readImage(node, result.manifest)).equals(bytes)).toBe(true);
    return result;
  }

  test('produces the same packs and manifest with and without worker threads', async () => {
    const singleThreaded = createCompute({ maxThreads: 0 });
    const expected = [await ingestWith(singleThreaded, image), await ingestWith(singleThreaded, bytes)];
    for (const maxThreads of [1, 2]) {
      const compute = createCompute({ maxThreads });
      onTestFinished(() => compute.close());
      await compute.warmUp();
      for (const [i, content] of [image, bytes].entries()) {
        const { manifest, report } = await ingestWith(compute, content);
        expect({ manifest, report }).toEqual({ manifest: expected[i]?.manifest, report: expected[i]?.report });
      }
    }
  });

  test('fails and publishes nothing when a worker thread dies', async () => {
    const node = createTestNode();
    const threads = createCompute({ maxThreads: 1 });
    await threads.warmUp();
    const { cache, staged } = countingStages(node.cache);
    let calls = 0;
    const digests: Compute['digests'] = (chunks) => {
      calls += 1;
      if (calls !== 3) return threads.digests(chunks);
      // A thread takes two tasks at a time, so the third one is still queued when the thread is stopped.
      const hashing = Promise.all([threads.digests(chunks), threads.digests(chunks), threads.digests(chunks)]);
      void threads.close();
      return hashing.then(([, , last]) => last);
    };
    const compute = Object.create(threads, { digests: { value: digests } }) as Compute;
    const given = { ref: anyRef, dedupScope: publicScope, bytes: streamOf(image, [100_000]), imageBytes: image.length };
    const code = 'IMAGE_THREAD_FAILED';
    await expect(ingestImage({ ...node, cache, compute }, given)).rejects.toMatchObject({ name: 'ImageError', code });
    expect(staged()).toBe(0);
    expect(await node.catalog.findRecords(anyRef)).toEqual([]);
    expect(await node.cache.evict(0)).toMatchObject({ keptBytes: 0, protectedBytes: 0 });
  });
});

describe('ingestImage failures', () => {
  const image = diskImage(40, 1);
  const source = { ref: anyRef, dedupScope: publicScope };

  async function expectNothingPublished(node: ReturnType<typeof createTestNode>, staged: () => number): Promise<void> {
    expect(await node.catalog.findRecords(anyRef)).toEqual([]);
    expect(staged()).toBe(0);
    // No references remain, so everything can be evicted.
    expect(await node.cache.evict(0)).toMatchObject({ keptBytes: 0, protectedBytes: 0 });
  }

  test.for([
    ['a source that throws', 'IMAGE_SOURCE_FAILED', { bytes: failing(image, 20 * CHUNK), imageBytes: image.length }],
    [
      'a source shorter than its declared size',
      'IMAGE_SIZE_MISMATCH',
      { bytes: streamOf(image.subarray(0, 39 * CHUNK)), imageBytes: image.length },
    ],
    [
      'a source longer than its declared size',
      'IMAGE_SIZE_MISMATCH',
      { bytes: streamOf(image, [CHUNK]), imageBytes: image.length - 1 },
    ],
    [
      'a source that does not match the expected hash',
      'IMAGE_HASH_MISMATCH',
      { bytes: streamOf(image), expectedHash: { algorithm: 'sha256' as const, value: '00'.repeat(32) } },
    ],
    [
      "a size above the format's limit",
      'IMAGE_TOO_LARGE',
      { bytes: streamOf(image), imageBytes: limits.maxImageBytes + 1 },
    ],
  ] as const)('rejects %s with %s and publishes nothing', async ([, code, given]) => {
    const node = createTestNode();
    const { cache, staged } = countingStages(node.cache);
    await expect(ingestImage({ ...node, cache }, { ...source, ...given })).rejects.toMatchObject({
      name: 'ImageError',
      code,
    });
    await expectNothingPublished(node, staged);
  });

  test.for(['stagePack', 'append', 'finish', 'sync'] as const)(
    'fails with IMAGE_NO_SPACE when the disk fills up during %s',
    async (step) => {
      const node = createTestNode();
      const full = new CodedError('CACHE_DISK_FULL', 'no space left', { canRetry: true });
      const { cache, staged } = countingStages(node.cache, (call) => (call === step ? full : undefined));
      await expect(ingestImage({ ...node, cache }, { ...source, bytes: streamOf(image) })).rejects.toMatchObject({
        code: 'IMAGE_NO_SPACE',
        cause: full,
      });
      await expectNothingPublished(node, staged);
      expect((await ingestBytes(node, image)).report.imageBytes).toBe(image.length);
    },
  );

  test('rejects with the abort reason even while the source is hanging', async () => {
    const node = createTestNode();
    const { cache, staged } = countingStages(node.cache);
    const controller = new AbortController();
    const reason = new Error('enough');
    const ingest = ingestImage(
      { ...node, cache },
      { ...source, bytes: hanging(image, () => controller.abort(reason)) },
      { signal: controller.signal },
    );
    await expect(ingest).rejects.toBe(reason);
    await expectNothingPublished(node, staged);
  });

  test('throws a TypeError if two different hash algorithms are requested', async () => {
    const expectedHash = { algorithm: 'sha256' as const, value: '00'.repeat(32) };
    const given = { ...source, bytes: streamOf(image), expectedHash, hash: 'sha512' as const };
    await expect(ingestImage(createTestNode(), given)).rejects.toThrow(TypeError);
  });
});

/** Overwrites a buffer, as its next user would. */
function overwritten(buffer: Uint8Array): Uint8Array {
  new Uint8Array(buffer.buffer).fill(0xee);
  return buffer;
}

async function* failing(bytes: Uint8Array, after: number): AsyncGenerator<Uint8Array> {
  yield* streamOf(bytes.subarray(0, after), [CHUNK]);
  throw new CodedError('ORIGIN_CHANGED', 'the image changed while it was read');
}

async function* hanging(bytes: Uint8Array, onHang: () => void): AsyncGenerator<Uint8Array> {
  yield bytes;
  yield await new Promise<never>(() => setImmediate(onHang));
}

/** Wraps a cache to count its open stages, and to inject the errors that `fail` returns. */
function countingStages(
  cache: PackCache,
  fail: (call: 'stagePack' | 'append' | 'finish' | 'sync') => Error | undefined = () => undefined,
): { readonly cache: PackCache; readonly staged: () => number } {
  let open = 0;
  const check = (call: Parameters<typeof fail>[0]): void => {
    const error = fail(call);
    if (error) throw error;
  };
  const wrap = (stage: PackStage): PackStage => ({
    async append(buffers, options) {
      check('append');
      await stage.append(buffers, options);
    },
    async finish(descriptor, options) {
      check('finish');
      await stage.finish(descriptor, options);
      open -= 1;
    },
    async discard() {
      await stage.discard();
      open -= 1;
    },
  });
  return {
    staged: () => open,
    cache: {
      ...cache,
      async stagePack(options) {
        check('stagePack');
        const stage = wrap(await cache.stagePack(options));
        open += 1;
        return stage;
      },
      async sync() {
        check('sync');
        await cache.sync();
      },
    },
  };
}
