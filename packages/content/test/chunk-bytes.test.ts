import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { isZero } from '../src/chunk-bytes.ts';

test('isZero returns true for zeros of any length at any buffer offset', async () => {
  const zeros = new Uint8Array(300_000);
  await fc.assert(
    fc.property(fc.nat(1000), fc.nat(299_000), (at, length) => {
      expect(isZero(zeros.subarray(at, at + length))).toBe(true);
    }),
  );
  expect(isZero(zeros.subarray(0, 0))).toBe(true);
});

test('isZero detects a single set bit at any position', async () => {
  const bytes = new Uint8Array(200_000);
  await fc.assert(
    fc.property(fc.oneof(fc.nat(199_999), fc.constantFrom(0, 65535, 65536, 131071, 199_999)), fc.nat(7), (at, bit) => {
      bytes[at] = 1 << bit;
      expect(isZero(bytes)).toBe(false);
      bytes[at] = 0;
    }),
  );
});

test('isZero ignores bytes outside the view', () => {
  const bytes = new Uint8Array(100).fill(1);
  bytes.fill(0, 10, 90);
  expect(isZero(bytes.subarray(10, 90))).toBe(true);
});
