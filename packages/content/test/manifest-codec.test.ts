import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { ByteWriter } from '../src/bytes.ts';
import { packMisuse } from '../src/chunk-needs.ts';
import { cdc64k, fixed64k } from '../src/chunker.ts';
import { dedupScope, publicScope } from '../src/ids.ts';
import type { PackId } from '../src/ids.ts';
import { limits } from '../src/limits.ts';
import { createManifestBuilder } from '../src/manifest-builder.ts';
import { decodeManifest, encodeManifest, ownPacksOf, sharedPacksOf } from '../src/manifest.ts';
import type { PrivateBaseKey } from '../src/manifest.ts';
import type { PackDescriptor } from '../src/pack-descriptor.ts';
import { packLocator } from '../src/pack-secret.ts';
import { anyBorrowing, anyFitting, bitFlips, damaged, truncations } from './arbitraries.ts';
import { allocatedBytes, errorCodeOf, unlessRejected } from './hostile.ts';
import { propertyRuns } from '../../../test/setup/property-runs.ts';

const anyManifest = fc.oneof(anyFitting, anyBorrowing).map(({ manifest }) => manifest);
const [packA, packB] = ['aa'.repeat(32) as PackId, 'bb'.repeat(32) as PackId];

describe('manifest codec', () => {
  test('round-trips a manifest and preserves its ID', async () => {
    await fc.assert(
      fc.property(anyManifest, (manifest) => {
        expect(decodeManifest(encodeManifest(manifest), manifest.id)).toEqual(manifest);
      }),
    );
  });

  test('either rejects corrupted input or decodes it to a manifest that re-encodes to the same bytes', async () => {
    await fc.assert(
      fc.property(fc.oneof(damaged(anyManifest.map(encodeManifest)), fc.uint8Array()), (bytes) => {
        const decoded = unlessRejected(() => decodeManifest(bytes));
        if (decoded) expect(Buffer.compare(encodeManifest(decoded), bytes)).toBe(0);
      }),
      { numRuns: propertyRuns(500) },
    );
  });

  test('encodes an empty image with no extents', () => {
    const empty = createManifestBuilder({ dedupScope: publicScope, chunker: fixed64k }).build();
    expect(decodeManifest(encodeManifest(empty), empty.id)).toMatchObject({
      imageBytes: 0,
      packs: [],
      extents: { count: 0 },
    });
  });

  test('rejects every truncation and bit flip of a manifest', async () => {
    const plain = await fc.sample(anyFitting, { numRuns: propertyRuns(8), seed: 7 });
    for (const { manifest } of [...plain, ...(await fc.sample(anyBorrowing, { numRuns: propertyRuns(1), seed: 7 }))]) {
      const good = encodeManifest(manifest);
      for (const bytes of truncations(good)) {
        expect(errorCodeOf(() => decodeManifest(bytes, manifest.id))).toBe('CONTENT_DIGEST_MISMATCH');
        expect(unlessRejected(() => decodeManifest(bytes))).toBeUndefined();
      }
      for (const bytes of bitFlips(good)) {
        expect(errorCodeOf(() => decodeManifest(bytes, manifest.id))).toBe('CONTENT_DIGEST_MISMATCH');
        const decoded = unlessRejected(() => decodeManifest(bytes));
        if (decoded) expect(decoded.id).not.toBe(manifest.id);
      }
    }
  });
});

/** Encodes a manifest by hand, to create input that the builder would never produce. */
function forged(parts: {
  /** If set, encodes a project's manifest in the private format, with these pack entry kinds. */
  readonly kinds?: readonly number[];
  readonly owner?: string;
  /** If set, encodes a borrowing manifest. Omitted fields of the base image's key are valid. */
  readonly base?: {
    readonly ref?: string;
    readonly owner?: string;
    readonly imageBytes?: number;
    readonly hash?: readonly number[];
  };
  readonly chunker?: typeof fixed64k;
  readonly code?: number;
  readonly imageBytes: number;
  readonly hash?: readonly number[];
  readonly packs?: readonly PackId[];
  readonly packCount?: number;
  readonly extents: readonly (readonly number[])[];
  readonly extentCount?: number;
}): Uint8Array {
  const { chunker = fixed64k, packs = [], extents, kinds, base } = parts;
  const writer = new ByteWriter();
  const privateMagic = base ? 'QMF4' : 'QMF3';
  writer.magic(kinds ? privateMagic : 'QMF1');
  writer.text(parts.owner ?? (kinds ? 'project:red' : 'public'));
  writer.u8(parts.code ?? (chunker.name === 'fixed-64k' ? 1 : 2));
  for (const bytes of [chunker.minBytes, chunker.meanBytes, chunker.maxBytes]) writer.varint(bytes);
  writer.varint(parts.imageBytes);
  writer.raw(Uint8Array.from(parts.hash ?? [0]));
  if (base) {
    writer.text(base.ref ?? 'golden');
    writer.text(base.owner ?? 'project:blue');
    writer.varint(base.imageBytes ?? 7);
    writer.raw(Uint8Array.from(base.hash ?? [2, ...new Uint8Array(32)]));
    writer.raw(new Uint8Array(32).fill(9));
  }
  writer.varint(parts.packCount ?? packs.length);
  for (const [i, pack] of packs.entries()) {
    if (kinds) writer.u8(kinds[i] ?? 0);
    writer.raw(Buffer.from(pack, 'hex'));
  }
  writer.varint(parts.extentCount ?? extents.length);
  for (const field of extents.flat()) writer.varint(field);
  return writer.finish();
}

const KiB = 1024;
const one = 64 * KiB;
const [ZEROS, NEXT] = [0, 1];

test('decodes a valid manifest written by the hand-encoding helper', () => {
  const good = forged({
    imageBytes: 5 * one + 1,
    packs: [packA, packB],
    extents: [
      [ZEROS, 1],
      [NEXT, 0, 0],
      [NEXT, 8, 1],
      [2, 0, 0],
      [ZEROS, 1],
    ],
  });
  const decoded = decodeManifest(good);
  expect([...decoded.extents.firstChunks]).toEqual([0, 0, 4, 1, 0]);
  expect([...decoded.extents.chunkCounts]).toEqual([0, 1, 2, 1, 0]);
  expect([...decoded.extents.offsets]).toEqual([0, one, 2 * one, 4 * one, 5 * one, 5 * one + 1]);
});

describe('manifests with private packs', () => {
  const secret = (seed: number): Uint8Array => new Uint8Array(32).fill(seed);
  const red = dedupScope('project:red');

  test('encodes private packs by secret, and identifies them by locator after decoding', () => {
    const bytes = forged({
      imageBytes: 2 * one,
      kinds: [1, 0],
      packs: [packA, packB],
      extents: [
        [NEXT, 0, 0],
        [NEXT, 0, 0],
      ],
    });
    const decoded = decodeManifest(bytes);
    const locator = packLocator(secret(0xaa));
    expect(decoded.packs).toEqual([locator, packB]);
    expect(decoded.secrets).toEqual(new Map([[locator, secret(0xaa)]]));
    expect(Buffer.from(encodeManifest(decoded))).toEqual(Buffer.from(bytes));
    bytes.fill(0);
    expect(decoded.secrets.get(locator)).toEqual(secret(0xaa));
  });

  test('includes only the secrets of packs that the manifest uses', () => {
    const builder = createManifestBuilder({ dedupScope: red, chunker: fixed64k });
    const [used, unused] = [packLocator(secret(1)), packLocator(secret(2))];
    builder.addSecret(unused, secret(2));
    builder.addChunk(packA, 0, one);
    expect(builder.build().secrets).toEqual(new Map());
    builder.addChunk(used, 0, one);
    builder.addSecret(used, secret(1));
    const manifest = builder.build();
    expect(manifest.secrets).toEqual(new Map([[used, secret(1)]]));
    expect(decodeManifest(encodeManifest(manifest), manifest.id)).toEqual(manifest);
  });

  test('rejects a secret that belongs to another pack or is added to a public manifest', () => {
    const wrong = createManifestBuilder({ dedupScope: red, chunker: fixed64k });
    expect(() => wrong.addSecret(packA, secret(1))).toThrow(TypeError);
    const publicBuilder = createManifestBuilder({ dedupScope: publicScope, chunker: fixed64k });
    expect(() => publicBuilder.addSecret(packLocator(secret(1)), secret(1))).toThrow(TypeError);
  });

  test("encodes a project's manifest in the format without secrets if it contains none", () => {
    const builder = createManifestBuilder({ dedupScope: red, chunker: fixed64k });
    builder.addChunk(packA, 0, one);
    const manifest = builder.build();
    const plain = forged({ owner: 'project:red', imageBytes: one, packs: [packA], extents: [[NEXT, 0, 0]] });
    expect(Buffer.from(encodeManifest(manifest))).toEqual(Buffer.from(plain));
    expect(decodeManifest(plain, manifest.id)).toEqual(manifest);
  });
});

describe('manifests that borrow packs', () => {
  const packC = 'cc'.repeat(32) as PackId;
  const locatorOf = (secret: string): PackId => packLocator(Buffer.from(secret, 'hex'));
  const borrowing = (changes: Partial<Parameters<typeof forged>[0]> = {}): Uint8Array =>
    forged({
      base: {},
      kinds: [2, 1, 0],
      imageBytes: 3 * one,
      packs: [packA, packB, packC],
      extents: [0, 1, 2].map(() => [NEXT, 0, 0]),
      ...changes,
    });

  test("decodes the base image's key, and distinguishes borrowed, own and public packs", () => {
    const bytes = borrowing();
    const manifest = decodeManifest(bytes);
    bytes.fill(0);
    expect(manifest.privateBase).toEqual({
      key: {
        ref: 'golden',
        dedupScope: 'project:blue',
        imageBytes: 7,
        hash: { algorithm: 'sha256', value: '00'.repeat(32) },
        secret: new Uint8Array(32).fill(9),
      },
      packs: new Set([locatorOf(packA)]),
    });
    expect(ownPacksOf(manifest)).toEqual([locatorOf(packB)]);
    expect(sharedPacksOf(manifest)).toEqual([locatorOf(packA), packC]);
  });

  test("includes the base image's key only if the manifest uses one of its packs", () => {
    const key = decodeManifest(borrowing()).privateBase?.key as PrivateBaseKey;
    const privateBase = { key, packs: new Set([locatorOf(packA), locatorOf(packB)]) };
    const builder = createManifestBuilder({ dedupScope: dedupScope('project:red'), chunker: fixed64k, privateBase });
    for (const secret of [packA, packB, packC]) builder.addSecret(locatorOf(secret), Buffer.from(secret, 'hex'));
    builder.addChunk(locatorOf(packC), 0, one);
    expect(builder.build().privateBase).toBeUndefined();
    builder.addChunk(locatorOf(packA), 0, one);
    expect(builder.build().privateBase).toEqual({ key, packs: new Set([locatorOf(packA)]) });
  });

  test.for([
    ['that is public', borrowing({ owner: 'public' })],
    ['that borrows no pack', borrowing({ kinds: [1, 1, 0] })],
    ['that specifies no base image', forged({ kinds: [2], imageBytes: one, packs: [packA], extents: [[NEXT, 0, 0]] })],
    ['that lists a pack as both borrowed and its own', borrowing({ packs: [packA, packA, packC] })],
    ['with an unknown kind of pack entry', borrowing({ kinds: [2, 3, 0] })],
    ['whose base image is public', borrowing({ base: { owner: 'public' } })],
    ['whose base image has an invalid dedup scope', borrowing({ base: { owner: 'blue' } })],
    ['whose base image has an invalid reference', borrowing({ base: { ref: 'a\nb' } })],
    ['whose base image has no hash', borrowing({ base: { hash: [0] } })],
  ] as const)('rejects one %s', ([, bytes]) => {
    expect(errorCodeOf(() => decodeManifest(bytes))).toBe('CONTENT_MALFORMED');
  });

  test('rejects a base image larger than 16 TiB', () => {
    const bytes = borrowing({ base: { imageBytes: 2 ** 44 + 1 } });
    expect(errorCodeOf(() => decodeManifest(bytes))).toBe('CONTENT_TOO_LARGE');
  });

  test("allows only borrowed packs to belong to the base image's dedup scope", () => {
    const manifest = decodeManifest(borrowing());
    const allowedScopes = (secret: string): string[] =>
      ['project:red', 'project:blue', 'project:green'].filter((scope) => {
        const pack = { id: locatorOf(secret), dedupScope: dedupScope(scope), secret: Buffer.from(secret, 'hex') };
        return packMisuse(manifest, pack as Partial<PackDescriptor> as PackDescriptor) === undefined;
      });
    expect([packA, packB].map(allowedScopes)).toEqual([['project:blue'], ['project:red']]);
  });
});

describe('malformed manifests', () => {
  const a = [packA];
  const ab = [packA, packB];
  const locatorOfA = packLocator(Buffer.from(packA, 'hex'));
  test.for([
    [
      'that is public but lists a private pack',
      forged({ owner: 'public', kinds: [1], imageBytes: one, packs: a, extents: [[NEXT, 0, 0]] }),
    ],
    [
      'that uses the private format but lists no private pack',
      forged({ kinds: [0], imageBytes: one, packs: a, extents: [[NEXT, 0, 0]] }),
    ],
    ['with an unknown kind of pack entry', forged({ kinds: [3], imageBytes: one, packs: a, extents: [[NEXT, 0, 0]] })],
    [
      'that lists the same pack by both secret and locator',
      forged({
        kinds: [1, 0],
        imageBytes: 2 * one,
        packs: [packA, locatorOfA],
        extents: [
          [NEXT, 0, 0],
          [NEXT, 0, 0],
        ],
      }),
    ],
    ['with an unknown chunker', forged({ code: 3, imageBytes: 0, extents: [] })],
    ['with parameters that do not match its chunker', forged({ code: 2, imageBytes: 0, extents: [] })],
    ['with an unknown hash algorithm', forged({ imageBytes: 0, hash: [5], extents: [] })],
    [
      'that lists the same pack twice',
      forged({
        imageBytes: 2 * one,
        packs: [packA, packA],
        extents: [
          [NEXT, 0, 0],
          [NEXT, 0, 0],
        ],
      }),
    ],
    ['that lists a pack it does not use', forged({ imageBytes: one, packs: ab, extents: [[NEXT, 0, 0]] })],
    ['that uses a pack it does not list', forged({ imageBytes: one, packs: [], extents: [[NEXT, 0, 0]] })],
    ['that reuses the first pack before its first use', forged({ imageBytes: one, packs: a, extents: [[2, 0, 0]] })],
    [
      'that uses the second pack before the first',
      forged({
        imageBytes: 2 * one,
        packs: ab,
        extents: [
          [3, 0, 0],
          [NEXT, 0, 0],
        ],
      }),
    ],
    ['whose extents do not cover the entire image', forged({ imageBytes: 2 * one, packs: a, extents: [[NEXT, 0, 0]] })],
    [
      'with an extra extent after the end of the image',
      forged({
        imageBytes: one,
        packs: a,
        extents: [
          [NEXT, 0, 0],
          [ZEROS, 1],
        ],
      }),
    ],
    ['whose zeros run past the end of the image', forged({ imageBytes: one, extents: [[ZEROS, 2]] })],
    ['whose chunks run past the end of the image', forged({ imageBytes: one, packs: a, extents: [[NEXT, 0, 1]] })],
    [
      'with an empty run of zeros',
      forged({
        imageBytes: one,
        packs: a,
        extents: [
          [ZEROS, 0],
          [NEXT, 0, 0],
        ],
      }),
    ],
    [
      'with two adjacent runs of zeros',
      forged({
        imageBytes: 2 * one,
        extents: [
          [ZEROS, 1],
          [ZEROS, 1],
        ],
      }),
    ],
    [
      'with an extent that should be merged with the previous one',
      forged({
        imageBytes: 2 * one,
        packs: a,
        extents: [
          [NEXT, 0, 0],
          [2, 0, 0],
        ],
      }),
    ],
    ['with a negative chunk index', forged({ imageBytes: one, packs: a, extents: [[NEXT, 1, 0]] })],
    [
      'with a chunk index beyond the maximum pack size',
      forged({ imageBytes: one, packs: a, extents: [[NEXT, 8192, 0]] }),
    ],
    [
      'with an extent that runs past the end of a pack',
      forged({ imageBytes: 2 * one, packs: a, extents: [[NEXT, 8190, 1]] }),
    ],
    [
      'with more chunks in an extent than a pack can hold',
      forged({ imageBytes: 4097 * one, packs: a, extents: [[NEXT, 0, 4096]] }),
    ],
    [
      'with an absurdly large chunk count',
      forged({ imageBytes: 2 ** 44, packs: a, extents: [[NEXT, 0, 2 ** 53 - 2]] }),
    ],
    [
      'with a short chunk before the end of the image',
      forged({
        chunker: cdc64k,
        imageBytes: 20000,
        packs: a,
        extents: [
          [NEXT, 0, 0, 3616],
          [2, 2, 0, 16384],
        ],
      }),
    ],
    [
      'with a short run of zeros before the end of the image',
      forged({
        chunker: cdc64k,
        imageBytes: 20000,
        packs: a,
        extents: [
          [ZEROS, 3616],
          [NEXT, 0, 0, 16384],
        ],
      }),
    ],
    [
      "with a chunk larger than the chunker's maximum",
      forged({ chunker: cdc64k, imageBytes: 262145, packs: a, extents: [[NEXT, 0, 0, 262145]] }),
    ],
    [
      'with too many chunks for the length of their extent',
      forged({ chunker: cdc64k, imageBytes: 32768, packs: a, extents: [[NEXT, 0, 2, 32768]] }),
    ],
    ['with an empty chunk', forged({ chunker: cdc64k, imageBytes: 0, packs: a, extents: [[NEXT, 0, 0, 0]] })],
  ] as const)('rejects a manifest %s', ([, bytes]) => {
    expect(errorCodeOf(() => decodeManifest(bytes))).toBe('CONTENT_MALFORMED');
  });
});

describe('oversized manifests', () => {
  test.for([
    ['an image larger than 16 TiB', forged({ imageBytes: 2 ** 44 + 1, extents: [] })],
    ['more packs than the limit', forged({ imageBytes: 0, packCount: limits.maxManifestPacks + 1, extents: [] })],
    ['more extents than the limit', forged({ imageBytes: 0, extents: [], extentCount: limits.maxManifestExtents + 1 })],
  ] as const)('rejects a manifest that declares %s', ([, bytes]) => {
    expect(errorCodeOf(() => decodeManifest(bytes))).toBe('CONTENT_TOO_LARGE');
  });

  test('rejects input above the size limit without hashing it', () => {
    expect(errorCodeOf(() => decodeManifest(new Uint8Array(limits.maxManifestBytes + 1), undefined))).toBe(
      'CONTENT_TOO_LARGE',
    );
  });

  test.for([
    ['4 million extents', forged({ imageBytes: 2 ** 44, extents: [[0, 1]], extentCount: limits.maxManifestExtents })],
    ['131,072 packs', forged({ imageBytes: 2 ** 44, packCount: limits.maxManifestPacks, extents: [[0, 1]] })],
  ] as const)('rejects a manifest under 40 bytes that declares %s, without allocating memory', ([, bytes]) => {
    expect(bytes.length).toBeLessThan(40);
    expect(allocatedBytes(() => errorCodeOf(() => decodeManifest(bytes)))).toBe(0);
  });

  test('allocates at most 10 times the input size, regardless of the declared counts', async () => {
    const anyBytes = fc.oneof(anyManifest.map(encodeManifest), damaged(anyManifest.map(encodeManifest)));
    await fc.assert(
      fc.property(anyBytes, fc.nat(5000), (bytes, extentCount) => {
        const overstated = forged({ imageBytes: 2 ** 40, extents: [[...bytes]], extentCount });
        for (const given of [bytes, overstated]) {
          const allocated = allocatedBytes(() => unlessRejected(() => decodeManifest(given)));
          expect(allocated).toBeLessThanOrEqual(10 * given.length);
        }
      }),
    );
  });
});

describe('manifest size', () => {
  test('the size limit accommodates the maximum number of packs and extents in their longest encoding', () => {
    const longestExtent = 3 + 2 + 2 + 5;
    const longest = 1024 + limits.maxManifestPacks * (1 + 32) + limits.maxManifestExtents * longestExtent;
    expect(longest).toBeLessThan(limits.maxManifestBytes);
  });

  test('takes 3 bytes for each switch between base image chunks and snapshot chunks', () => {
    const builder = createManifestBuilder({ dedupScope: publicScope, chunker: fixed64k });
    for (let i = 0; i < 1000; i += 1) {
      builder.addChunk(packA, 4 * i, one);
      builder.addChunk(packA, 4 * i + 1, one);
      builder.addChunk(packB, i, one);
    }
    expect(encodeManifest(builder.build()).length).toBeLessThan(120 + 2000 * 3);
  });
});
