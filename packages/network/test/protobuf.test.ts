import type { PeerId } from '@quarry/content';
import * as fc from 'fast-check';
import protobuf from 'protobufjs';
import { describe, expect, test } from 'vitest';
import { propertyRuns } from '../../../test/setup/property-runs.ts';
import { isBadMessage, pb } from '../src/messages.ts';
import type { FieldType } from '../src/messages.ts';

interface Inner {
  readonly name: string;
  readonly count: number;
}

interface Outer {
  readonly size: number;
  readonly data: Uint8Array;
  readonly flag: boolean;
  readonly maybe: number | undefined;
  readonly inner: Inner;
  readonly items: readonly Inner[];
  readonly names: readonly string[];
  readonly extra: Inner | undefined;
}

const inner = pb.message<Inner>('Inner', { name: [1, pb.text(400)], count: [2, pb.uint(1000)] });
const outer = pb.message<Outer>('Outer', {
  size: [1, pb.uint()],
  data: [2, pb.bytes(300)],
  flag: [3, pb.bool],
  maybe: [4, pb.optional(pb.uint())],
  inner: [5, inner],
  items: [16, pb.repeated(inner, 5)],
  names: [17, pb.repeated(pb.text(400), 5)],
  extra: [3000, pb.optional(inner)],
});
const oracle = protobuf
  .parse(
    `syntax = "proto3";
    message Inner { string name = 1; uint64 count = 2; }
    message Outer { uint64 size = 1; bytes data = 2; bool flag = 3; optional uint64 maybe = 4; Inner inner = 5;
      repeated Inner items = 16; repeated string names = 17; optional Inner extra = 3000; }`,
  )
  .root.lookupType('Outer');

const anyText = fc.string({ unit: 'binary', maxLength: 100 }).map((text) => text.replace(/\p{Cc}/gu, ''));
const anyNumber = fc.oneof(fc.nat(300), fc.nat(), fc.maxSafeNat(), fc.constantFrom(0, 2 ** 31, 2 ** 32, 2 ** 53 - 1));
const anyInner = fc.record({ name: anyText, count: fc.nat(1000) });
const anyOuter: fc.Arbitrary<Outer> = fc.record({
  size: anyNumber,
  data: fc.uint8Array({ maxLength: 300, size: 'max' }),
  flag: fc.boolean(),
  maybe: fc.option(anyNumber, { nil: undefined }),
  inner: anyInner,
  items: fc.array(anyInner, { maxLength: 5 }),
  names: fc.array(anyText, { maxLength: 5 }),
  extra: fc.option(anyInner, { nil: undefined }),
});
const comparable = (value: Outer) => ({ ...value, data: [...value.data] });

/** Encodes a value as one field type and decodes it as another. */
function convert<A, B>(from: FieldType<A>, value: A, to: FieldType<B>): B {
  const bytes = pb.message<{ a: A }>('A', { a: [1, from] }).encode({ a: value });
  return pb.message<{ b: B }>('B', { b: [1, to] }).decode(bytes).b;
}

describe('protobuf messages', () => {
  test('round-trips any message through encode and decode', () =>
    fc.assert(
      fc.property(anyOuter, (value) => {
        expect(comparable(outer.decode(outer.encode(value)))).toEqual(comparable(value));
      }),
    ));

  test('interoperates with another protobuf implementation in both directions', () =>
    fc.assert(
      fc.property(anyOuter, (value) => {
        const theirs = oracle.encode(oracle.fromObject(value)).finish();
        expect(comparable(outer.decode(theirs))).toEqual(comparable(value));
        const read = oracle.toObject(oracle.decode(outer.encode(value)), { longs: Number, defaults: true });
        expect(comparable({ ...read, extra: read['extra'] ?? undefined } as Outer)).toEqual(comparable(value));
      }),
    ));

  test('decodes absent fields as defaults, and omits defaults when encoding', () => {
    const defaults = { size: 0, data: [], flag: false, inner: { name: '', count: 0 }, items: [], names: [] };
    expect(comparable(outer.decode(new Uint8Array(0)))).toEqual(defaults);
    expect(inner.encode({ name: '', count: 0 })).toHaveLength(0);
  });

  test('skips unknown fields in a message from a newer version', () => {
    const unknown = protobuf.Writer.create();
    unknown.uint32(9 << 3).uint64(2 ** 60);
    unknown.uint32((10 << 3) | 1).double(1.5);
    unknown.uint32((11 << 3) | 2).string('new');
    unknown.uint32((12 << 3) | 5).float(1.5);
    const extra = unknown.finish();
    const value = { name: 'a', count: 7 };
    expect(inner.decode(Buffer.concat([extra, inner.encode(value), extra]))).toEqual(value);
  });

  test('either rejects a corrupt message with SWARM_BAD_MESSAGE or decodes it within the field limits', async () => {
    const damaged = fc
      .tuple(anyOuter, fc.array(fc.tuple(fc.nat(), fc.nat(255))), fc.nat(20))
      .map(([value, changes, truncatedBytes]) => {
        const bytes = Uint8Array.from(outer.encode(value));
        for (const [at, byte] of changes) bytes[at % bytes.length] = byte;
        return bytes.subarray(0, bytes.length - truncatedBytes);
      });
    await fc.assert(
      fc.property(fc.oneof(damaged, fc.uint8Array()), (bytes) => {
        let value: Outer;
        try {
          value = outer.decode(bytes);
        } catch (error) {
          return isBadMessage(error);
        }
        expect(comparable(outer.decode(outer.encode(value)))).toEqual(comparable(value));
        return Number.isSafeInteger(value.size) && value.inner.count <= 1000 && value.data.length <= 300;
      }),
      { numRuns: propertyRuns(500) },
    );
  });

  test.for([[0x08], [0x10], [0x10, 0x80], [0x0a], [0x0a, 0x02, 0x61], [0x80], [0x1b], [0x19, 1], [0x12, 0], [0x08, 0]])(
    'rejects a message that is truncated or has the wrong wire type: %j',
    (bytes) => expect(() => inner.decode(Uint8Array.from(bytes))).toThrow(/invalid Inner message/),
  );
});

describe('protobuf fields', () => {
  const anyBytes = pb.bytes(1000);

  test.for<readonly [string, (size: number) => unknown]>([
    ['number', (size) => convert(pb.uint(), size, pb.uint(4))],
    ['length', (size) => convert(anyBytes, new Uint8Array(size), pb.bytes(4))],
    ['string length in bytes', (size) => convert(pb.text(9), 'ü'.padEnd(size - 1), pb.text(4))],
    ['count', (size) => convert(pb.repeated(pb.text(1), 9), Array(size).fill(''), pb.repeated(pb.text(1), 4))],
    ['small number', (size) => convert(pb.smallNumbers(9, 9), [0, size], pb.smallNumbers(4, 9))],
    ['count of small numbers', (size) => convert(anyBytes, new Uint8Array(size), pb.smallNumbers(4, 4))],
  ])('accepts a field up to its limit and rejects it above: %s', ([, send]) => {
    expect(() => send(4)).not.toThrow();
    expect(() => send(5)).toThrow(/invalid \w+ message/);
  });

  test.for<readonly [string, () => unknown]>([
    ['a control character', () => convert(anyBytes, Buffer.from('a\x1b[2J'), pb.text(9))],
    ['a trailing newline', () => convert(anyBytes, Buffer.from('a\n'), pb.text(9))],
    ['invalid UTF-8', () => convert(anyBytes, Uint8Array.of(0xc3), pb.text(9))],
    ['a missing peer ID', () => convert(anyBytes, new Uint8Array(0), pb.peerId)],
    ['a path as its peer ID', () => convert(pb.peerId, '../x' as PeerId, pb.peerId)],
    ['a truncated ID', () => convert(anyBytes, new Uint8Array(31), pb.id())],
    ['a 64-bit number', () => outer.decode(protobuf.Writer.create().uint32(8).int64(-1).finish())],
  ])('rejects a field with %s', ([, send]) => expect(send).toThrow(/invalid \w+ message/));

  test('round-trips limit, ID and enum fields, and decodes an unknown enum value as the first name', () => {
    expect([Infinity, 0.2, 1, 7.6].map((value) => convert(pb.limit, value, pb.limit))).toEqual([Infinity, 1, 1, 8]);
    expect(convert(pb.id(), 'ab'.repeat(32), pb.id())).toBe('ab'.repeat(32));
    const [later, earlier] = [pb.oneOf(['a', 'b', 'c']), pb.oneOf(['a', 'b'])];
    expect([convert(later, 'b', earlier), convert(later, 'c', earlier)]).toEqual(['b', 'a']);
  });

  test('encodes an out-of-range or fractional number as the nearest valid integer', () => {
    const sent = [Number.NaN, -Infinity, -1, 0.4, 2.5, 1e300, Infinity];
    const largest = Number.MAX_SAFE_INTEGER;
    expect(sent.map((value) => convert(pb.uint(), value, pb.uint()))).toEqual([0, 0, 0, 0, 3, largest, largest]);
  });
});
