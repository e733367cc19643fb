import { ContentError, digestOf, dedupScope, publicScope } from '@quarry/content';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { decodePackEntry, encodePackEntry } from '../src/pack-entry.ts';
import type { PackEntry } from '../src/pack-entry.ts';
import type { PackSource } from '../src/pack-source.ts';

const source = (chunkCount: number): fc.Arbitrary<PackSource> =>
  fc.record({
    path: fc.string({ unit: 'binary', maxLength: 900 }),
    state: fc.string({ maxLength: 60 }),
    placedBytes: fc.nat(2 ** 30),
    runs: fc
      .uniqueArray(fc.record({ chunk: fc.nat(chunkCount - 1), position: fc.nat(2 ** 40) }), {
        selector: ({ chunk }) => chunk,
        maxLength: 50,
      })
      .map((runs) => [{ chunk: 0, position: 9 }, ...runs.filter(({ chunk }) => chunk > 0)])
      .map((runs) => runs.toSorted((a, b) => a.chunk - b.chunk)),
  });
const entry = fc.integer({ min: 1, max: 4096 }).chain((chunkCount) =>
  fc
    .record({
      number: fc.nat(0xffff_ffff),
      secret: fc.option(fc.uint8Array({ minLength: 32, maxLength: 32 }), { nil: undefined }),
      chunkCount: fc.constant(chunkCount),
      presentBytes: fc.nat(2 ** 30),
      dataEnd: fc.nat(2 ** 30),
      bits: fc.uint8Array({ minLength: (chunkCount + 7) >> 3, maxLength: (chunkCount + 7) >> 3 }),
      source: fc.option(source(chunkCount), { nil: undefined }),
    })
    .map((fields): PackEntry => ({ ...fields, dedupScope: fields.secret ? dedupScope('project:red') : publicScope })),
);

test('round-trips a pack entry through encoding and decoding', async () => {
  await fc.assert(
    fc.property(entry, (written) => {
      expect(decodePackEntry(encodePackEntry(written))).toEqual(written);
    }),
  );
});

test('rejects a pack entry that is truncated or has any bit flipped', async () => {
  await fc.assert(
    fc.property(entry, fc.nat(), fc.nat(7), (written, at, bit) => {
      const bytes = new Uint8Array(encodePackEntry(written));
      expect(() => decodePackEntry(bytes.subarray(0, at % bytes.length))).toThrow(ContentError);
      bytes[at % bytes.length] = (bytes[at % bytes.length] ?? 0) ^ (1 << bit);
      expect(() => decodePackEntry(bytes)).toThrow(ContentError);
    }),
  );
});

test.for([
  ['a public pack', publicScope, undefined, '00 01 067075626c6963'],
  [
    'a pack with a secret',
    dedupScope('project:p'),
    new Uint8Array(32).fill(0xee),
    `00 01 0970726f6a6563743a70 ${'ee'.repeat(32)}`,
  ],
] as const)('encodes the entry of %s as specified in FORMAT.md', ([, owner, secret, head]) => {
  const bytes = encodePackEntry({
    number: 1,
    dedupScope: owner,
    secret,
    chunkCount: 6,
    presentBytes: 400,
    dataEnd: 500,
    bits: Uint8Array.of(0b101111),
  });
  const body = `${head} 0600 9003 f403 2f`.replaceAll(' ', '');
  expect(Buffer.from(bytes).toString('hex')).toBe(
    body +
      Buffer.from(digestOf(Buffer.from(body, 'hex')))
        .toString('hex')
        .slice(0, 16),
  );
});

test('refuses to encode a private pack without a secret or a public pack with one', async () => {
  await fc.assert(
    fc.property(entry, (written) => {
      const secret = written.secret ? undefined : new Uint8Array(32);
      expect(() => encodePackEntry({ ...written, secret })).toThrow(/if and only if it is private/);
    }),
  );
});
