import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { ByteReader, ByteWriter } from '../src/bytes.ts';
import { errorCodeOf, unlessRejected } from './hostile.ts';

const readVarint = (...bytes: number[]): number => new ByteReader(Uint8Array.from(bytes), 'test').varint();

describe('varint encoding', () => {
  test('round-trips any safe nonnegative integer', async () => {
    await fc.assert(
      fc.property(fc.oneof(fc.maxSafeNat(), fc.nat(300)), (value) => {
        const writer = new ByteWriter();
        writer.varint(value);
        const reader = new ByteReader(writer.finish(), 'test');
        expect(reader.varint()).toBe(value);
        reader.end();
      }),
    );
  });

  test('accepts only the canonical encoding of each value', async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ minLength: 1, maxLength: 10 }), (bytes) => {
        const reader = new ByteReader(bytes, 'test');
        const value = unlessRejected(() => reader.varint());
        if (value === undefined) return;
        const writer = new ByteWriter();
        writer.varint(value);
        expect([...writer.finish()]).toEqual([...bytes.subarray(0, reader.at)]);
      }),
    );
  });

  test('supports values up to exactly 2^53 - 1', () => {
    expect(readVarint(0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x0f)).toBe(Number.MAX_SAFE_INTEGER);
    expect(errorCodeOf(() => readVarint(0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x10))).toBe('CONTENT_MALFORMED');
    expect(() => new ByteWriter().varint(2 ** 53)).toThrow(TypeError);
    expect(() => new ByteWriter().varint(-1)).toThrow(TypeError);
  });

  test.for([
    ['padded', [0x80, 0x00]],
    ['padded twice', [0xff, 0x80, 0x00]],
    ['unfinished', [0x80]],
    ['never terminated', Array<number>(20).fill(0x80)],
  ] as const)('rejects a varint that is %s', ([, bytes]) => {
    expect(errorCodeOf(() => readVarint(...bytes))).toBe('CONTENT_MALFORMED');
  });
});

describe('text encoding', () => {
  test('round-trips text, preserving a byte order mark', () => {
    const writer = new ByteWriter();
    writer.text('\ufeffnaïve');
    expect(new ByteReader(writer.finish(), 'test').text()).toBe('\ufeffnaïve');
  });

  test.for([
    ['an overlong encoding of "/"', [2, 0xc0, 0xaf]],
    ['an unpaired surrogate', [3, 0xed, 0xa0, 0x80]],
    ['a truncated multibyte character', [1, 0xc3]],
    ['fewer bytes than its length prefix declares', [4, 0x61]],
  ] as const)('rejects text with %s', ([, bytes]) => {
    expect(errorCodeOf(() => new ByteReader(Uint8Array.from(bytes), 'test').text())).toBe('CONTENT_MALFORMED');
  });

  test('refuses to write text longer than 255 bytes', () => {
    expect(() => new ByteWriter().text('x'.repeat(256))).toThrow(TypeError);
  });
});

describe('ByteReader.count', () => {
  test('rejects a count that exceeds the limit or the remaining input, with distinct error codes', () => {
    const reader = (): ByteReader => new ByteReader(Uint8Array.from([5, 0, 0, 0]), 'test');
    expect(errorCodeOf(() => reader().count('things', 4, 0))).toBe('CONTENT_TOO_LARGE');
    expect(errorCodeOf(() => reader().count('things', 5, 1))).toBe('CONTENT_MALFORMED');
    expect(reader().count('things', 5, 0)).toBe(5);
  });
});

test('encodes fixed-width integers as little-endian', () => {
  const writer = new ByteWriter(1);
  writer.u16(0x0102);
  writer.u24(0x030405);
  expect([...writer.finish()]).toEqual([2, 1, 5, 4, 3]);
  const reader = new ByteReader(writer.finish(), 'test');
  expect([reader.u16(), reader.u24(), reader.remaining]).toEqual([0x0102, 0x030405, 0]);
});

test('includes the name of the data and the byte offset in decoding errors', () => {
  const reader = new ByteReader(Uint8Array.from([1, 2]), 'manifest');
  reader.u8();
  expect(reader.malformed('is wrong')).toMatchObject({
    message: 'manifest is wrong (at byte 1)',
    details: { what: 'manifest', at: 1, bytes: 2 },
  });
});
