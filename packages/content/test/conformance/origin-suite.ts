import { createBufferAllocator } from '@quarry/runtime';
import * as fc from 'fast-check';
import { afterEach, describe, expect, test } from 'vitest';
import { imageRef } from '../../src/ids.ts';
import type { ImageRef } from '../../src/ids.ts';
import type { Origin, OriginImage } from '../../src/ports/origin.ts';
import { expectBytes, expectCode } from './pack-cache/subject.ts';

/** An initially empty origin under test. */
export interface OriginSubject {
  readonly origin: Origin;
  /** Adds an image out of band, as the origin's owner would. */
  readonly put: (bytes: Uint8Array) => Promise<ImageRef>;
  readonly remove: (ref: ImageRef) => Promise<void>;
  /** Replaces the image's content. Omitted if images are immutable. */
  readonly replace?: (ref: ImageRef, bytes: Uint8Array) => Promise<void>;
  /** Closes the origin and removes its files. */
  dispose(): Promise<void>;
}

export interface OriginHarness {
  readonly create: () => Promise<OriginSubject>;
  readonly capabilities: {
    readonly hasRanges: boolean;
    readonly hasHashes: boolean;
    /** Whether `replace` works for the images of this origin. */
    readonly isReplaceable: boolean;
  };
  /** Number of random ranges to read, at one request each. */
  readonly rangeRuns?: number;
}

const MAX_BUFFER_BYTES = 8 * 2 ** 20;
const SIZES = [1, 65_535, 65_536, 3 * 2 ** 20 + 7];

type WithImage = (size: number) => Promise<OriginSubject & { readonly bytes: Uint8Array; readonly image: OriginImage }>;

/** Conformance tests for the Origin contract. */
export function originSuite(name: string, harness: OriginHarness): void {
  describe(name, () => {
    const subjects: OriginSubject[] = [];
    afterEach(async () => {
      for (const subject of subjects.splice(0)) await subject.dispose();
    });
    const subject = async (): Promise<OriginSubject> => {
      const created = await harness.create();
      subjects.push(created);
      return created;
    };
    const withImage: WithImage = async (size) => {
      const created = await subject();
      const bytes = sampleBytes(size);
      const ref = await created.put(bytes);
      return { ...created, bytes, image: await created.origin.describe(ref) };
    };

    readingTests(subject, withImage, harness, harness.capabilities);
    changingTests(subject, withImage, harness.capabilities);
    endingTests(withImage);
  });
}

/** Tests for describing and reading images. */
function readingTests(
  subject: () => Promise<OriginSubject>,
  withImage: WithImage,
  harness: OriginHarness,
  { hasRanges, hasHashes }: OriginHarness['capabilities'],
): void {
  test('returns the same name, size and version each time an image is described', async () => {
    const { origin, image } = await withImage(100_000);
    expect(image.imageBytes).toBe(100_000);
    expect(image.name).not.toBe('');
    expect(image.version).not.toBe('');
    expect(await origin.describe(image.ref)).toEqual(image);
  });

  test(hasHashes ? 'reports the hash of an image' : 'reports no hash instead of inventing one', async () => {
    const { image } = await withImage(1000);
    if (!hasHashes) return expect(image.hash).toBeUndefined();
    expect(image.hash?.algorithm).toMatch(/^(sha|blake)/);
    expect(image.hash?.value).toMatch(/^[0-9a-f]{64,128}$/);
  });

  test('reports a missing image as not found', async () => {
    const { origin } = await subject();
    for (const ref of ['b0c4ad1c-9d3f-4c44-8d7e-1f2a3b4c5d6e', 'nothing', '..', '../nothing', '/etc/passwd', '.']) {
      await expectCode(origin.describe(imageRef(ref)), 'ORIGIN_NOT_FOUND');
    }
  });

  test.for(SIZES)('streams an entire image of %d bytes in buffers of bounded size', async (size) => {
    const { origin, bytes, image } = await withImage(size);
    const buffers = await buffersOf(origin.open(image));
    for (const buffer of buffers) expect(buffer.length).toBeLessThanOrEqual(MAX_BUFFER_BYTES);
    expectBytes(Buffer.concat(buffers), bytes);
  });

  test('yields buffers that the reader can retain and modify', async () => {
    const { origin, bytes, image } = await withImage(400_000);
    const kept: Uint8Array[] = [];
    const overwritten: Uint8Array[] = [];
    for await (const buffer of origin.open(image)) {
      kept.push(Uint8Array.from(buffer)); // `slice` of a Buffer would return a view
      buffer.fill(0xee);
      overwritten.push(buffer);
    }
    expectBytes(Buffer.concat(kept), bytes);
    expect(overwritten.every((buffer) => buffer.every((byte) => byte === 0xee))).toBe(true);
    expectBytes(Buffer.concat(await buffersOf(origin.open(image))), bytes);
  });

  test('yields each pooled buffer once and does not touch it afterward', async () => {
    const { origin, bytes, image } = await withImage(400_000);
    const pool = createBufferAllocator({ bufferBytes: 100_000 }).openPool();
    const kept: Uint8Array[] = [];
    for await (const buffer of origin.open(image, { offset: 1, length: 399_998, pool })) {
      kept.push(Uint8Array.from(buffer));
      new Uint8Array(buffer.buffer, buffer.byteOffset, buffer.byteLength).fill(0xee);
      pool.give(buffer); // returned immediately, so the next read can reuse it
    }
    expectBytes(Buffer.concat(kept), bytes.subarray(1, 399_999));
  });

  test('reads arbitrary byte ranges of an image', async () => {
    const { origin, bytes, image } = await withImage(300_001);
    const range = fc
      .tuple(fc.nat(bytes.length), fc.nat(bytes.length))
      .map(([a, b]) => ({ offset: Math.min(a, b), length: Math.abs(a - b) }));
    await fc.assert(
      fc.property(range, async ({ offset, length }) => {
        const read = Buffer.concat(await buffersOf(origin.open(image, { offset, length })));
        expectBytes(read, bytes.subarray(offset, offset + length));
      }),
      { numRuns: harness.rangeRuns ?? 25, examples: [[{ offset: 0, length: 1 }], [{ offset: 300_000, length: 1 }]] },
    );
    expect(origin.canRange(image)).toBe(hasRanges);
  });

  test('reads to the end when no length is given', async () => {
    const { origin, bytes, image } = await withImage(200_000);
    expectBytes(Buffer.concat(await buffersOf(origin.open(image, { offset: 150_000 }))), bytes.subarray(150_000));
  });

  test('throws a TypeError for a range outside the image', async () => {
    const { origin, image } = await withImage(1000);
    for (const [offset, length] of [
      [-1, 2],
      [0, 1001],
      [1001, 0],
      [0.5, 1],
      [0, -1],
      [Number.NaN, 1],
    ] as const) {
      expect(() => origin.open(image, { offset, length })).toThrow(TypeError);
    }
  });

  test('serves several readers concurrently', async () => {
    const { origin, bytes, image } = await withImage(500_000);
    const offsets = [0, 100_000, 250_000, 499_999, 0];
    const reads = offsets.map(async (offset) => Buffer.concat(await buffersOf(origin.open(image, { offset }))));
    for (const [index, read] of (await Promise.all(reads)).entries()) {
      expectBytes(read, bytes.subarray(offsets[index] ?? 0));
    }
  });
}

/** Tests for removed and replaced images, and for listing. */
function changingTests(
  subject: () => Promise<OriginSubject>,
  withImage: WithImage,
  { isReplaceable }: OriginHarness['capabilities'],
): void {
  test('fails both describe and open with ORIGIN_NOT_FOUND after an image is removed', async () => {
    const { origin, image, remove } = await withImage(1000);
    await remove(image.ref);
    await expectCode(origin.describe(image.ref), 'ORIGIN_NOT_FOUND');
    await expectCode(buffersOf(origin.open(image)), 'ORIGIN_NOT_FOUND');
  });

  if (isReplaceable) {
    test.for([
      ['of a different size', 70_000],
      ['of the same size', 100_000],
    ] as const)(
      'detects that an image was replaced with content %s, and rejects reads of the old version',
      async ([, size]) => {
        const { origin, image, replace } = await withImage(100_000);
        await replace?.(image.ref, sampleBytes(size, 99));
        expect((await origin.describe(image.ref)).version).not.toBe(image.version);
        await expectCode(buffersOf(origin.open(image)), 'ORIGIN_CHANGED');
        await expectCode(buffersOf(origin.open(image, { offset: 1000, length: 1000 })), 'ORIGIN_CHANGED');
      },
    );

    test('never returns a mix of old and new data when an image is replaced during a read', async () => {
      const { origin, bytes, image, replace } = await withImage(12 * 2 ** 20);
      const buffers: Uint8Array[] = [];
      let failure: unknown;
      try {
        for await (const buffer of origin.open(image)) {
          if (buffers.length === 0) await replace?.(image.ref, sampleBytes(bytes.length, 99));
          buffers.push(buffer);
        }
      } catch (error) {
        failure = error;
      }
      // The read may complete with the old version. Otherwise the origin must report the change.
      if (failure === undefined) expectBytes(Buffer.concat(buffers), bytes);
      else expect(failure).toMatchObject({ code: 'ORIGIN_CHANGED' });
    });
  }

  test('lists all images with the same details that describe returns', async () => {
    const { origin, put } = await subject();
    expect(await listed(origin)).toEqual([]);
    const refs = [await put(sampleBytes(10)), await put(sampleBytes(20)), await put(sampleBytes(30))];
    const images = await listed(origin);
    expect(images.map(({ ref }) => ref).sort()).toEqual(refs.toSorted());
    for (const image of images) expect(await origin.describe(image.ref)).toEqual(image);
  });
}

/** Tests for aborting calls and closing the origin. */
function endingTests(withImage: WithImage): void {
  test('rejects with the abort reason if the signal is already aborted', async () => {
    const { origin, image } = await withImage(1000);
    const reason = new Error('not wanted any more');
    const signal = AbortSignal.abort(reason);
    await expect(origin.describe(image.ref, { signal })).rejects.toBe(reason);
    await expect(buffersOf(origin.open(image, { signal }))).rejects.toBe(reason);
    await expect(listed(origin, signal)).rejects.toBe(reason);
  });

  test('rejects an aborted read with the abort reason, without affecting other reads', async () => {
    const { origin, bytes, image } = await withImage(12 * 2 ** 20);
    const controller = new AbortController();
    const reason = new Error('not wanted any more');
    const reading = (async () => {
      for await (const _ of origin.open(image, { signal: controller.signal })) controller.abort(reason);
    })();
    await expect(reading).rejects.toBe(reason);
    expectBytes(Buffer.concat(await buffersOf(origin.open(image))), bytes);
  });

  test('keeps working after many readers stop early', async () => {
    const { origin, bytes, image } = await withImage(2 ** 20);
    for (let i = 0; i < 20; i += 1) for await (const _ of origin.open(image)) break;
    expectBytes(Buffer.concat(await buffersOf(origin.open(image))), bytes);
  });

  test('rejects every call with ORIGIN_CLOSED after close, and allows closing twice', async () => {
    const { origin, image } = await withImage(1000);
    await origin.close();
    await origin.close();
    await expectCode(origin.describe(image.ref), 'ORIGIN_CLOSED');
    await expectCode(buffersOf(origin.open(image)), 'ORIGIN_CLOSED');
    await expectCode(listed(origin), 'ORIGIN_CLOSED');
  });

  test('aborts a read in progress when the origin is closed', async () => {
    const { origin, image } = await withImage(12 * 2 ** 20);
    const reading = (async () => {
      for await (const _ of origin.open(image)) await origin.close();
    })();
    await expectCode(reading, 'ORIGIN_CLOSED');
  });
}

const samples = new Map<string, Uint8Array>();

/**
 * Returns cached sample data in which each position differs from its neighbors, and from the same position with another
 * seed. Callers must not modify the result.
 */
function sampleBytes(size: number, seed: number = 1): Uint8Array {
  const name = `${size} ${seed}`;
  const sample = samples.get(name) ?? makeSample(size, seed);
  samples.set(name, sample);
  return sample;
}

function makeSample(size: number, seed: number): Uint8Array {
  const words = new Uint32Array(Math.ceil(size / 4));
  for (let i = 0; i < words.length; i += 1) words[i] = Math.imul(i + 1, 0x9e3779b1) ^ Math.imul(seed, 0x85ebca6b);
  return new Uint8Array(words.buffer, 0, size);
}

async function buffersOf(stream: AsyncIterable<Uint8Array>): Promise<Uint8Array[]> {
  const buffers: Uint8Array[] = [];
  for await (const buffer of stream) buffers.push(buffer);
  return buffers;
}

async function listed(origin: Origin, signal?: AbortSignal): Promise<OriginImage[]> {
  const images: OriginImage[] = [];
  for await (const image of origin.list({ signal })) images.push(image);
  return images;
}
