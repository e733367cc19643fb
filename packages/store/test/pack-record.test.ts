import { addRun, chunksPerPieceFor, ContentError, digestOf, domain, publicDomain } from '@quarry/content';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { checkOfFrame, createFrameTable, setFrame } from '../src/frame-table.ts';
import type { FrameTable } from '../src/frame-table.ts';
import { decodePackRecord, encodePackRecord } from '../src/pack-record.ts';
import type { PackRecord } from '../src/pack-record.ts';
import type { PackSource } from '../src/pack-source.ts';

const frame = fc.record({
  piece: fc.nat(255),
  bytes: fc.integer({ min: 1, max: 2 ** 22 }),
  check: fc.nat(0xffff_ffff),
});
const source = (chunkCount: number): fc.Arbitrary<PackSource> =>
  fc.record({
    path: fc.string({ unit: 'binary', maxLength: 900 }),
    state: fc.string({ maxLength: 60 }),
    placedBytes: fc.oneof(fc.constant(0), fc.nat(2 ** 30)),
    runs: fc
      .uniqueArray(fc.record({ chunk: fc.nat(chunkCount - 1), position: fc.nat(2 ** 40) }), {
        selector: ({ chunk }) => chunk,
        maxLength: 50,
      })
      .map((runs) => [{ chunk: 0, position: 9 }, ...runs.filter(({ chunk }) => chunk > 0)])
      .map((runs) => runs.toSorted((a, b) => a.chunk - b.chunk)),
  });
const record = fc.integer({ min: 1, max: 4096 }).chain((chunkCount) =>
  fc
    .record({
      number: fc.nat(0xffff_ffff),
      secret: fc.option(fc.uint8Array({ minLength: 32, maxLength: 32 }), { nil: undefined }),
      chunkCount: fc.constant(chunkCount),
      presentBytes: fc.nat(2 ** 30),
      storedBytes: fc.nat(2 ** 30),
      dataEnd: fc.nat(2 ** 30),
      bits: fc.uint8Array({ minLength: (chunkCount + 7) >> 3, maxLength: (chunkCount + 7) >> 3 }),
      frames: fc.array(frame, { maxLength: 300 }),
      source: fc.option(source(chunkCount), { nil: undefined }),
    })
    .map((fields) =>
      withFrames({ ...fields, domain: fields.secret ? domain('project:red') : publicDomain }, fields.frames),
    ),
);

/** The record in which these pieces are frames, and therefore wholly present. */
function withFrames(
  fields: Omit<PackRecord, 'frames'>,
  frames: readonly { readonly piece: number; readonly bytes: number; readonly check: number }[],
): PackRecord {
  const { chunkCount } = fields;
  const chunksPerPiece = chunksPerPieceFor(chunkCount);
  const table = createFrameTable(chunkCount);
  const present = { chunkCount, bits: new Uint8Array(fields.bits) };
  const fitting = frames.filter(({ piece }) => piece * chunksPerPiece < chunkCount);
  for (const { piece, bytes, check } of fitting) {
    const first = piece * chunksPerPiece;
    setFrame(table, piece, bytes, check);
    addRun(present, first, Math.min(chunksPerPiece, chunkCount - first));
  }
  return { ...fields, bits: present.bits, frames: fitting.length > 0 ? table : undefined };
}

/** Bytes and check of each piece's frame. */
function tableOf(...frames: readonly number[]): FrameTable {
  const table = createFrameTable(4 * (frames.length / 2)); // so few chunks are four to a piece
  for (let piece = 0; 2 * piece < frames.length; piece += 1)
    setFrame(table, piece, frames[2 * piece] ?? 0, frames[2 * piece + 1] ?? 0);
  return table;
}

test('a record reads back as it was written', () => {
  fc.assert(
    fc.property(record, (written) => {
      expect(decodePackRecord(encodePackRecord(written))).toEqual(written);
    }),
  );
});

test('a record that was cut, or of which any bit is flipped, is refused', () => {
  fc.assert(
    fc.property(record, fc.nat(), fc.nat(7), (written, at, bit) => {
      const bytes = new Uint8Array(encodePackRecord(written));
      expect(() => decodePackRecord(bytes.subarray(0, at % bytes.length))).toThrow(ContentError);
      bytes[at % bytes.length] = (bytes[at % bytes.length] ?? 0) ^ (1 << bit);
      expect(() => decodePackRecord(bytes)).toThrow(ContentError);
    }),
  );
});

test('a record that names a frame of a piece that is not wholly present, or that the pack does not have, is refused', () => {
  const written: PackRecord = {
    number: 1,
    domain: publicDomain,
    secret: undefined,
    chunkCount: 6,
    presentBytes: 5,
    storedBytes: 3,
    dataEnd: 9,
    bits: Uint8Array.of(0b101111),
    frames: tableOf(3, 77, 0, 0),
  };
  expect(decodePackRecord(encodePackRecord(written))).toEqual(written);
  const partial = { ...written, frames: tableOf(0, 0, 3, 77) };
  expect(() => decodePackRecord(encodePackRecord(partial))).toThrow(/frame of piece 1, which is not present/);
  const beyond = { ...written, frames: tableOf(3, 77, 0, 0, 3, 77) };
  expect(() => decodePackRecord(encodePackRecord(beyond))).toThrow(/frame of piece 2/);
});

test.for([
  ['a public pack', publicDomain, undefined, '00 01 067075626c6963'],
  [
    'a pack with a secret',
    domain('project:p'),
    new Uint8Array(32).fill(0xee),
    `00 01 0970726f6a6563743a70 ${'ee'.repeat(32)}`,
  ],
] as const)('a record of %s is laid out as FORMAT.md says', ([, owner, secret, head]) => {
  const bytes = encodePackRecord({
    number: 1,
    domain: owner,
    secret,
    chunkCount: 6,
    presentBytes: 400,
    storedBytes: 300,
    dataEnd: 500,
    bits: Uint8Array.of(0b101111),
    frames: tableOf(0x0a0b0c, checkOfFrame(Uint8Array.of()), 0, 0),
  });
  const body = `${head} 0600 9003 ac02 f403 2f 0100 00 0c0b0a af1349b9`.replaceAll(' ', '');
  expect(Buffer.from(bytes).toString('hex')).toBe(
    body +
      Buffer.from(digestOf(Buffer.from(body, 'hex')))
        .toString('hex')
        .slice(0, 16),
  );
});

test('no record of a private pack is written without its secret, and none of a public pack with one', () => {
  fc.assert(
    fc.property(record, (written) => {
      const secret = written.secret ? undefined : new Uint8Array(32);
      expect(() => encodePackRecord({ ...written, secret })).toThrow(/if and only if it is private/);
    }),
  );
});
