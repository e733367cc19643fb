import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { propertyRuns } from '../../../test/setup/property-runs.ts';
import { digestHex, digestOf } from '../src/digest.ts';
import { dedupScope, publicScope } from '../src/ids.ts';
import type { PackId } from '../src/ids.ts';
import { limits } from '../src/limits.ts';
import { createPackDescriptor, decodePackDescriptor, encodePackDescriptor } from '../src/pack-codec.ts';
import { chunkLength, packAccess, packBytes } from '../src/pack-descriptor.ts';
import type { PackDescriptor } from '../src/pack-descriptor.ts';
import { packLocator } from '../src/pack-secret.ts';
import { anyDescriptor, bitFlips, damaged, digests, truncations } from './arbitraries.ts';
import { allocatedBytes, errorCodeOf, unlessRejected } from './hostile.ts';

const pack = (lengths: number[]): PackDescriptor =>
  createPackDescriptor({ dedupScope: publicScope, lengths, digests: digests(lengths.length) });

const red = dedupScope('project:red');
const salt = (seed: number): Uint8Array => new Uint8Array(256).fill(seed);
const privatePack = (seed = 1): PackDescriptor =>
  createPackDescriptor({ dedupScope: red, lengths: [65536, 3], digests: digests(2), salt: salt(seed) });

describe('pack descriptor codec', () => {
  test('round-trips a descriptor and preserves its ID', async () => {
    await fc.assert(
      fc.property(anyDescriptor, (descriptor) => {
        expect(decodePackDescriptor(encodePackDescriptor(descriptor), descriptor.id)).toEqual(descriptor);
      }),
    );
  });

  test('either rejects corrupted input or decodes it to a descriptor that re-encodes to the same bytes', async () => {
    await fc.assert(
      fc.property(fc.oneof(damaged(anyDescriptor.map(encodePackDescriptor)), fc.uint8Array()), (bytes) => {
        const decoded = unlessRejected(() => decodePackDescriptor(bytes));
        if (decoded) expect(Buffer.compare(encodePackDescriptor(decoded), bytes)).toBe(0);
      }),
      { numRuns: propertyRuns(500) },
    );
  });

  test("encodes only the last chunk's length when all other chunks are 64 KiB", () => {
    const bytes = (lengths: number[]): number => encodePackDescriptor(pack(lengths)).length - 32 * lengths.length;
    expect(bytes([65536, 65536, 1])).toBe(bytes([1]));
    expect(bytes([65536, 65536, 65537])).toBe(bytes([1]) + 6);
    expect(bytes([65535, 65536])).toBe(bytes([1]) + 3);
  });

  test('encodes the largest possible descriptor (4,096 chunks) in exactly the size limit', () => {
    const owner = dedupScope(`project:${'x'.repeat(80)}`);
    const lengths = Array<number>(4096).fill(262144);
    const descriptor = createPackDescriptor({ dedupScope: owner, lengths, digests: digests(4096), salt: salt(1) });
    const encoded = encodePackDescriptor(descriptor);
    expect(encoded.length).toBe(limits.maxDescriptorBytes);
    expect(packBytes(decodePackDescriptor(encoded, descriptor.id))).toBe(2 ** 30);
    expect(descriptor).toMatchObject({ chunkCount: 4096, chunksPerPiece: 16, pieceCount: 256 });
  });

  test('does not retain the buffers that a descriptor was created or decoded from', () => {
    const ours = digests(2);
    const made = createPackDescriptor({ dedupScope: publicScope, lengths: [1, 2], digests: ours });
    const encoded = encodePackDescriptor(made);
    const decoded = decodePackDescriptor(encoded);
    ours.fill(0);
    encoded.fill(0);
    expect(decoded).toEqual(made);
    expect(chunkLength(decoded, 1)).toBe(2);
  });

  test.for([
    [1, 4, 1],
    [5, 4, 2],
    [1024, 4, 256],
    [1025, 8, 129],
    [2048, 8, 256],
    [2049, 16, 129],
    [4096, 16, 256],
  ] as const)(
    'divides a pack of %i chunks into pieces of %i chunks (piece count: %i)',
    ([count, chunksPerPiece, pieceCount]) => {
      expect(pack(Array<number>(count).fill(1))).toMatchObject({ chunksPerPiece, pieceCount });
    },
  );
});

describe('private pack descriptors', () => {
  test('derives the secret from the encoded descriptor, and the pack ID from the secret', () => {
    const descriptor = privatePack();
    const encoded = encodePackDescriptor(descriptor);
    expect(descriptor.secret).toEqual(new Uint8Array(digestOf(encoded)));
    expect(descriptor.id).toBe(packLocator(digestOf(encoded)));
    expect(descriptor.id).not.toBe(digestHex(encoded));
    expect(decodePackDescriptor(encoded, descriptor.id)).toEqual(descriptor);
    expect(packAccess(descriptor)).toEqual({ kind: 'secret', secret: descriptor.secret });
  });

  test('derives the same pack ID from the same salt, and a different ID from a different salt', () => {
    expect(privatePack(2).id).not.toBe(privatePack(1).id);
    expect(privatePack(1)).toEqual(privatePack(1));
  });

  test('rejects a private descriptor without a salt, because only public packs are open to all nodes', () => {
    const encoded = encodePackDescriptor({ ...privatePack(), salt: undefined });
    expect(errorCodeOf(() => decodePackDescriptor(encoded))).toBe('CONTENT_MALFORMED');
    expect(packAccess(pack([5]))).toEqual({ kind: 'open' });
  });

  test('rejects a private descriptor that is requested by its plain digest instead of its locator', () => {
    const encoded = encodePackDescriptor(privatePack());
    expect(errorCodeOf(() => decodePackDescriptor(encoded, digestHex(encoded) as PackId))).toBe(
      'CONTENT_DIGEST_MISMATCH',
    );
  });

  test("copies the salt instead of retaining the caller's buffer", () => {
    const given = salt(1);
    const made = createPackDescriptor({ dedupScope: red, lengths: [1], digests: digests(1), salt: given });
    given.fill(9);
    expect(made.salt).toEqual(salt(1));
  });
});

describe('malformed pack descriptors', () => {
  const good = encodePackDescriptor(pack([65536, 70000, 3]));
  const id = pack([65536, 70000, 3]).id;
  // Layout: "QPK1" and the length-prefixed "public", then the count at offset 11, the mode at 13, the lengths at 14 and
  // the digests at 23.
  const changed = (at: number, ...bytes: number[]): Uint8Array => {
    const out = good.slice();
    out.set(bytes, at);
    return out;
  };

  test('rejects every truncation and bit flip of a descriptor whose ID is known', () => {
    for (const bytes of truncations(good)) {
      expect(errorCodeOf(() => decodePackDescriptor(bytes, id))).toBe('CONTENT_DIGEST_MISMATCH');
      expect(errorCodeOf(() => decodePackDescriptor(bytes))).toBe('CONTENT_MALFORMED');
    }
    for (const bytes of bitFlips(good)) {
      expect(errorCodeOf(() => decodePackDescriptor(bytes, id))).toBe('CONTENT_DIGEST_MISMATCH');
      const decoded = unlessRejected(() => decodePackDescriptor(bytes));
      if (decoded) expect(decoded.id).not.toBe(id);
    }
  });

  test.for([
    ['an unknown magic number', changed(3, 0x32)],
    ['a salt in a public pack', Buffer.concat([changed(3, 0x33).subarray(0, 11), salt(1), good.subarray(11)])],
    ['an invalid dedup scope', changed(5, 0x50)],
    ['no chunks', changed(11, 0, 0)],
    ['more than 4,096 chunks', changed(11, 1, 16)],
    ['an unknown length mode', changed(13, 2)],
    ['an empty chunk', changed(20, 0, 0, 0)],
    ['a chunk larger than 256 KiB', changed(17, 1, 0, 4)],
    ['a length table although its lengths are uniform', changed(17, 0, 0, 1)],
    ['a duplicate digest', changed(23, ...good.subarray(55, 87))],
    ['a trailing byte', Buffer.concat([good, Buffer.of(0)])],
  ] as const)('rejects a descriptor with %s', ([, bytes]) => {
    expect(errorCodeOf(() => decodePackDescriptor(bytes))).toBe('CONTENT_MALFORMED');
  });

  test('rejects a uniform-length descriptor whose last chunk exceeds 64 KiB', () => {
    const short = encodePackDescriptor(pack([65536, 3]));
    short.set([1, 0, 1], 14);
    expect(errorCodeOf(() => decodePackDescriptor(short))).toBe('CONTENT_MALFORMED');
  });

  test('rejects input above the size limit without hashing it', () => {
    expect(errorCodeOf(() => decodePackDescriptor(new Uint8Array(limits.maxDescriptorBytes + 1), id))).toBe(
      'CONTENT_TOO_LARGE',
    );
  });

  test('allocates no memory for a chunk count that the input is too short to hold', () => {
    const tiny = Buffer.concat([good.subarray(0, 11), Buffer.of(0, 16, 1, 1, 0, 0)]); // 17 bytes, 4,096 chunks
    expect(allocatedBytes(() => errorCodeOf(() => decodePackDescriptor(tiny)))).toBe(0);
  });
});

describe('createPackDescriptor', () => {
  test.for([
    ['no chunks', [], 0],
    ['4,097 chunks', Array<number>(4097).fill(1), 4097],
    ['an empty chunk', [1, 0], 2],
    ['a chunk larger than 256 KiB', [262145], 1],
    ['a fractional chunk length', [1.5], 1],
    ['fewer digests than lengths', [1, 1], 1],
  ] as const)('throws a TypeError for a pack with %s', ([, lengths, count]) => {
    expect(() => createPackDescriptor({ dedupScope: publicScope, lengths, digests: digests(count) })).toThrow(
      TypeError,
    );
  });

  test.for([
    ['a public pack with a salt', publicScope, salt(1)],
    ['a private pack without a salt', red, undefined],
    ['a private pack whose salt is too short', red, salt(1).subarray(1)],
  ] as const)('throws a TypeError for %s', ([, owner, given]) => {
    expect(() => createPackDescriptor({ dedupScope: owner, lengths: [1], digests: digests(1), salt: given })).toThrow(
      TypeError,
    );
  });

  test('rejects a pack that contains the same chunk twice', () => {
    const twice = Buffer.concat([digests(1), digests(1)]);
    expect(errorCodeOf(() => createPackDescriptor({ dedupScope: publicScope, lengths: [1, 1], digests: twice }))).toBe(
      'CONTENT_MALFORMED',
    );
  });
});
