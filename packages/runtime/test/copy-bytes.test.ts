import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { copyBytes } from '../src/copy-bytes.ts';

test('copies into shared memory like set(), without modifying bytes outside the target range', async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 40 }), fc.nat(9), fc.nat(40), (bytes, start, offset) => {
      const source = bytes.subarray(start);
      const expected = new Uint8Array(80).fill(7);
      const actual = new Uint8Array(new SharedArrayBuffer(80)).fill(7);
      const copy = (): void => copyBytes(source, actual.subarray(start, start + 40), offset);
      if (offset + source.length > 40) expect(copy).toThrow(RangeError);
      else {
        expected.set(source, start + offset);
        copy();
      }
      expect([...actual]).toEqual([...expected]);
    }),
  );
});
